//! Reports `mirror-full` when the number of neighbours exceeds the mirror's limit.

use super::{Cause, Diagnosis, Figures, Finding, Inspection, finding::counted};

impl Inspection<'_> {
    pub(super) fn check_mirror_limit(&self) -> Option<Finding> {
        let (left_out, max) = self.evidence.mirror?.left_out();
        if left_out == 0 {
            return None;
        }

        let diagnosis = Diagnosis {
            what: format!(
                "the mirror leaves out {}: its limit is {max}",
                counted(left_out, "neighbour")
            ),
            effect: "user-defined networks resolve these neighbours themselves".to_owned(),
            advice:
                "look for forged neighbours in `neighsteer neighbors`, or raise --mirror-neighbours"
                    .to_owned(),
            ..self.new_diagnosis(Cause::MirrorFull, "mirror")
        };
        Some(diagnosis.with(Figures {
            limit: Some(max as u64),
            ..Figures::new(left_out, "neighbours")
        }))
    }
}
