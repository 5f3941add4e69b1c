//! Maps OpenFlow error codes to the names used by ovs-ofctl and the Open vSwitch documentation.

use super::{
    NICIRA, ONF, Version,
    reader::{Reader, WireError},
};

/// The error type for experimenter-defined codes.
const EXPERIMENTER: u16 = 0xffff;
/// The ONF error code of the first name in `BUNDLE`.
const FIRST_BUNDLE_CODE: u16 = 2300;

/// Decodes an ERROR message body into a name such as `OFPBAC_BAD_OUT_PORT`. Falls back to the
/// numeric codes for unknown errors.
pub(super) fn name(version: Version, mut body: Reader<'_>) -> Result<String, WireError> {
    let kind = body.u16()?;
    let code = body.u16()?;
    if kind == EXPERIMENTER && version == Version::V1_3 {
        let experimenter = body.u32()?;
        let name = match experimenter {
            ONF => code
                .checked_sub(FIRST_BUNDLE_CODE)
                .and_then(|code| name_for_code(BUNDLE, code)),
            NICIRA => name_for_code(NICIRA_REQUEST, code).filter(|name| *name != "-"),
            _ => None,
        };
        let numeric_fallback = || format!("error {code} of experimenter {experimenter:#x}");
        return Ok(name.map_or_else(numeric_fallback, str::to_owned));
    }
    // The error type (`OFPET_*`) selects a list. The numbering differs between versions.
    let names = match (version, kind) {
        (_, 1) => BAD_REQUEST,
        (_, 2) => BAD_ACTION,
        (Version::V1_3, 3) => BAD_INSTRUCTION,
        (Version::V1_3, 4) => BAD_MATCH,
        (Version::V1_3, 5) => FLOW_MOD,
        (Version::V1_0, 4) => PORT_MOD,
        _ => "",
    };
    Ok(name_for_code(names, code).map_or_else(|| format!("error {kind}/{code}"), str::to_owned))
}

fn name_for_code(names: &'static str, code: u16) -> Option<&'static str> {
    names.split_whitespace().nth(code.into())
}

// In each list, a name's index is its error code. `-` marks a code without a name.

const BAD_REQUEST: &str = "
    OFPBRC_BAD_VERSION OFPBRC_BAD_TYPE OFPBRC_BAD_STAT OFPBRC_BAD_VENDOR OFPBRC_BAD_SUBTYPE
    OFPBRC_EPERM OFPBRC_BAD_LEN OFPBRC_BUFFER_EMPTY OFPBRC_BUFFER_UNKNOWN OFPBRC_BAD_TABLE_ID
    OFPBRC_IS_SLAVE OFPBRC_BAD_PORT OFPBRC_BAD_PACKET OFPBRC_MULTIPART_BUFFER_OVERFLOW";

const BAD_ACTION: &str = "
    OFPBAC_BAD_TYPE OFPBAC_BAD_LEN OFPBAC_BAD_VENDOR OFPBAC_BAD_VENDOR_TYPE OFPBAC_BAD_OUT_PORT
    OFPBAC_BAD_ARGUMENT OFPBAC_EPERM OFPBAC_TOO_MANY OFPBAC_BAD_QUEUE OFPBAC_BAD_OUT_GROUP
    OFPBAC_MATCH_INCONSISTENT OFPBAC_UNSUPPORTED_ORDER OFPBAC_BAD_TAG OFPBAC_BAD_SET_TYPE
    OFPBAC_BAD_SET_LEN OFPBAC_BAD_SET_ARGUMENT";

const BAD_INSTRUCTION: &str = "
    OFPBIC_UNKNOWN_INST OFPBIC_UNSUP_INST OFPBIC_BAD_TABLE_ID OFPBIC_UNSUP_METADATA
    OFPBIC_UNSUP_METADATA_MASK OFPBIC_BAD_EXPERIMENTER OFPBIC_BAD_EXP_TYPE OFPBIC_BAD_LEN
    OFPBIC_EPERM";

const BAD_MATCH: &str = "
    OFPBMC_BAD_TYPE OFPBMC_BAD_LEN OFPBMC_BAD_TAG OFPBMC_BAD_DL_ADDR_MASK OFPBMC_BAD_NW_ADDR_MASK
    OFPBMC_BAD_WILDCARDS OFPBMC_BAD_FIELD OFPBMC_BAD_VALUE OFPBMC_BAD_MASK OFPBMC_BAD_PREREQ
    OFPBMC_DUP_FIELD OFPBMC_EPERM";

const FLOW_MOD: &str = "
    OFPFMFC_UNKNOWN OFPFMFC_TABLE_FULL OFPFMFC_BAD_TABLE_ID OFPFMFC_OVERLAP OFPFMFC_EPERM
    OFPFMFC_BAD_TIMEOUT OFPFMFC_BAD_COMMAND OFPFMFC_BAD_FLAGS";

const PORT_MOD: &str = "
    OFPPMFC_BAD_PORT OFPPMFC_BAD_HW_ADDR OFPPMFC_BAD_CONFIG OFPPMFC_BAD_ADVERTISE OFPPMFC_EPERM";

const BUNDLE: &str = "
    OFPBFC_UNKNOWN OFPBFC_EPERM OFPBFC_BAD_ID OFPBFC_BUNDLE_EXIST OFPBFC_BUNDLE_CLOSED
    OFPBFC_OUT_OF_BUNDLES OFPBFC_BAD_TYPE OFPBFC_BAD_FLAGS OFPBFC_MSG_BAD_LEN OFPBFC_MSG_BAD_XID
    OFPBFC_MSG_UNSUP OFPBFC_MSG_CONFLICT OFPBFC_MSG_TOO_MANY OFPBFC_MSG_FAILED OFPBFC_TIMEOUT
    OFPBFC_BUNDLE_IN_PROGRESS";

const NICIRA_REQUEST: &str = "
    - - NXBRC_NXM_INVALID NXBRC_NXM_BAD_TYPE NXBRC_MUST_BE_ZERO - OFPMOFC_MONITOR_EXISTS
    OFPMOFC_BAD_FLAGS OFPMOFC_UNKNOWN_MONITOR - NXBRC_UNENCODABLE_ERROR NXBAC_MUST_BE_ZERO
    NXFMFC_HARDWARE NXFMFC_BAD_TABLE_ID - NXBAC_BAD_CONJUNCTION";
