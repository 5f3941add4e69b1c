//! Reports `mirror-full` when the number of neighbours exceeds the mirror's limit.

use neighsteer_contract::words;

use super::{Cause, Diagnosis, Figures, Finding, Inspection};

impl Inspection<'_> {
    pub(super) fn check_mirror_limit(&self) -> Option<Finding> {
        let (skipped, max) = self.evidence.mirror?.excluded_count_and_limit();
        if skipped == 0 {
            return None;
        }

        let diagnosis = Diagnosis {
            what: format!(
                "the mirror skips {}: its limit is {max}",
                words::count(skipped, "neighbour")
            ),
            effect: "user-defined networks resolve these neighbours themselves".to_owned(),
            advice:
                "look for forged neighbours in `neighsteer neighbors`, or raise --mirror-neighbours"
                    .to_owned(),
            ..self.new_diagnosis(Cause::MirrorFull, "mirror")
        };
        Some(diagnosis.with_figures(Figures {
            limit: Some(max as u64),
            ..Figures::new(skipped, "neighbours")
        }))
    }
}
