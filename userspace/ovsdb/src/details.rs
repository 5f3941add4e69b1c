//! Finds the rows at fault in the `details` text of a server error.
//!
//! OVSDB reports a broken index or reference for the transaction, not for an operation: the rows at
//! fault are only in the text (ovsdb/transaction.c, "identical values", "references nonexistent row").

use std::collections::HashSet;

/// The column values that two rows would share in a unique index; `None` if `details` does not
/// report an index violation.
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

/// The UUID of the missing row, if `details` reports a reference to a nonexistent row.
#[must_use]
pub fn nonexistent_row(details: &str) -> Option<&str> {
    let (_, rest) = details.split_once("references nonexistent row ")?;
    rest.split_whitespace().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text is from ovsdb-server 3.1.
    #[test]
    fn the_values_of_an_index_are_read() {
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
    fn the_row_that_is_not_there_is_read() {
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
    fn other_texts_name_no_row() {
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
