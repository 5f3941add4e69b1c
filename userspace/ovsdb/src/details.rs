//! Identifies the offending rows by parsing the `details` string of a server error.
//!
//! OVSDB reports index and reference violations for the whole transaction rather than for an
//! operation, so the error message is the only place that mentions the rows. See "identical values"
//! and "references nonexistent row" in ovsdb/transaction.c.

use std::collections::HashSet;

/// Extracts the duplicate column values from a unique index violation. Returns `None` for other
/// errors.
#[must_use]
pub fn identical_values(details: &str) -> Option<HashSet<&str>> {
    let (_, rest) = details.split_once("identical values (")?;
    let (values, _) = rest.split_once(") for index")?;
    let values = values.split(", ").flat_map(|part| part.split(" and "));
    // Three or more values are written "a, b, and c".
    let values = values.map(|value| value.strip_prefix("and ").unwrap_or(value));
    // The server quotes a value unless it is a bare word.
    Some(values.map(|value| value.trim_matches('"')).collect())
}

/// Returns the UUID of the missing row, if `details` reports a reference to a nonexistent row.
#[must_use]
pub fn nonexistent_row(details: &str) -> Option<&str> {
    let (_, rest) = details.split_once("references nonexistent row ")?;
    rest.split_whitespace().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This message was taken from ovsdb-server 3.1.
    #[test]
    fn extracts_duplicate_index_values() {
        let details = "Transaction causes multiple rows in \"Lease\" table to have identical \
            values (pool-a and \"fd00::1\") for index on columns \"pool\" and \
            \"ip\".  First row, with UUID f81af6d2-0e68-4ddd-b86d-81a971952877, existed in the \
            database before this transaction and was not modified by the transaction.";
        let values = identical_values(details);
        assert_eq!(values, Some(HashSet::from(["pool-a", "fd00::1"])));
        let three_values = identical_values("identical values (a, \"b c\", and d) for index on");
        assert_eq!(three_values, Some(HashSet::from(["a", "b c", "d"])));
        assert_eq!(nonexistent_row(details), None);
    }

    #[test]
    fn extracts_missing_row_uuid() {
        let details = "Table Lease column owner row c5395cbf-dffd-489b-824d-4520cbb9fb9b \
            references nonexistent row 00000000-0000-0000-0000-00000000beef in table \
            Host.";
        assert_eq!(
            nonexistent_row(details),
            Some("00000000-0000-0000-0000-00000000beef")
        );
        assert_eq!(identical_values(details), None);
    }

    #[test]
    fn unrelated_or_truncated_messages_return_none() {
        for details in [
            "",
            "disk full",
            "identical values (",
            "references nonexistent row ",
        ] {
            assert_eq!(identical_values(details), None, "{details}");
            assert_eq!(nonexistent_row(details), None, "{details}");
        }
    }
}
