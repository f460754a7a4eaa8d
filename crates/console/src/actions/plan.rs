//! The form of an action, its plan, and the rules for confirming a plan.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use annals_client::Error;
use futures::future::BoxFuture;
use maud::Html;

use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};
use crate::view::parts::is_blank;

/// The fields that a preview adds to the form.
pub(crate) const CONFIRMATION_FIELDS: [&str; 6] =
    ["token", "previewed", "confirm", "typed", "seen", "password"];

/// The result of planning an action. It is `None` until the action's form has been submitted.
pub(super) type Planned<'a> = Result<Option<ActionPlan<'a>>>;

/// The part of an action's page that is shown even if planning fails, so that no input is lost.
pub(super) struct ActionForm {
    pub(super) title: String,
    /// The URL of the page from which the action was started.
    pub(super) back: String,
    pub(super) fields: Html,
    pub(super) is_submitted: bool,
}

/// An action that is ready to be executed.
pub(super) struct ActionPlan<'a> {
    /// The label of the button that confirms it.
    pub(super) button: &'static str,
    /// The name of what it changes, for the audit trail and for the typed confirmation.
    pub(super) object: String,
    /// The description for the preview.
    pub(super) effect: Html,
    pub(super) is_destructive: bool,
    /// The state that the preview is based on. The action is rejected if it has changed since.
    pub(super) observed_state: String,
    /// The page to show afterwards, instead of [`ActionForm::back`].
    pub(super) next: Option<String>,
    /// Has no effect until it is polled. It may return a page to show instead of the next one.
    pub(super) work: BoxFuture<'a, Result<Option<Html>>>,
}

impl ActionForm {
    pub(super) fn new(is_submitted: bool) -> Self {
        ActionForm {
            title: String::new(),
            back: "/".to_owned(),
            fields: Html::default(),
            is_submitted,
        }
    }

    pub(super) fn set_page(&mut self, title: impl Into<String>, back: impl Into<String>) {
        self.title = title.into();
        self.back = back.into();
    }

    pub(super) fn has_fields(&self) -> bool {
        !is_blank(&self.fields)
    }
}

impl<'a> ActionPlan<'a> {
    pub(super) fn new<T>(
        button: &'static str,
        object: &str,
        effect: Html,
        work: impl Future<Output = std::result::Result<T, Error>> + Send + 'a,
    ) -> Self {
        let work = async {
            work.await?;
            Ok(None)
        };
        ActionPlan::with_work(button, object, effect, Box::pin(work))
    }

    /// Returns a plan whose work produces a secret. That is shown in the response itself, because a
    /// redirect would have to store it or put it into a URL.
    pub(super) fn showing_result(
        button: &'static str,
        object: &str,
        effect: Html,
        work: impl Future<Output = std::result::Result<Html, Error>> + Send + 'a,
    ) -> Self {
        let work = async { Ok(Some(work.await?)) };
        ActionPlan::with_work(button, object, effect, Box::pin(work))
    }

    fn with_work(
        button: &'static str,
        object: &str,
        effect: Html,
        work: BoxFuture<'a, Result<Option<Html>>>,
    ) -> Self {
        ActionPlan {
            button,
            object: object.to_owned(),
            effect,
            is_destructive: false,
            observed_state: String::new(),
            next: None,
            work,
        }
    }

    /// Requires the user to type the name of the object.
    pub(super) fn destructive(mut self) -> Self {
        self.is_destructive = true;
        self
    }

    /// Requires `state` to be the same at the confirmation as it was at the preview.
    pub(super) fn based_on(mut self, state: impl ToString) -> Self {
        self.observed_state = state.to_string();
        self
    }

    pub(super) fn redirect_to(mut self, next: String) -> Self {
        self.next = Some(next);
        self
    }

    /// Verifies that a submitted form confirms this very plan.
    pub(super) fn check_confirmation(&self, form: &Parameters) -> Result<()> {
        let fields_changed = form.text("previewed") != form_digest(form);
        let state_changed = form.text("seen") != self.observed_state;
        if fields_changed || state_changed {
            return Err(HttpProblem::invalid(
                "The action was not applied: something has changed since the preview. Review the new preview.",
            ));
        }
        if self.is_destructive && form.text("typed") != self.object {
            return Err(HttpProblem::invalid(
                "The action was not applied: the name that you typed does not match.",
            ));
        }
        Ok(())
    }
}

/// Hashes the fields that determine a plan. This detects edits after the preview; it is not a signature.
pub(super) fn form_digest(form: &Parameters) -> String {
    let mut hasher = DefaultHasher::new();
    for (name, value) in form.iter() {
        if !CONFIRMATION_FIELDS.contains(&name) {
            (name, value).hash(&mut hasher);
        }
    }
    hasher.finish().to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt as _;

    use super::*;
    use crate::testing::params;

    fn plan() -> ActionPlan<'static> {
        ActionPlan::new("Delete", "order-1", Html::default(), async { Ok(()) })
    }

    /// Returns true if `submitted` confirms a plan that was previewed for `stream=order-1`.
    fn confirms(plan: &ActionPlan<'_>, submitted: &str) -> bool {
        let digest = form_digest(&params("stream=order-1"));
        let form = params(&format!(
            "token=t&confirm=true&previewed={digest}&{submitted}"
        ));
        plan.check_confirmation(&form).is_ok()
    }

    #[test]
    fn only_the_previewed_fields_can_be_confirmed() {
        assert!(confirms(&plan(), "stream=order-1"));
        assert!(!confirms(&plan(), "stream=order-2"));
        assert!(!confirms(&plan(), "stream=order-1&keep=5"));
        assert!(
            plan()
                .check_confirmation(&params("stream=order-1&confirm=true"))
                .is_err()
        );
    }

    #[test]
    fn a_change_of_the_state_invalidates_the_preview() {
        assert!(confirms(&plan().based_on(4), "stream=order-1&seen=4"));
        assert!(!confirms(&plan().based_on(5), "stream=order-1&seen=4"));
    }

    #[test]
    fn a_destructive_action_needs_the_exact_name() {
        let plan = plan().destructive();
        assert!(confirms(&plan, "stream=order-1&typed=order-1"));
        assert!(!confirms(&plan, "stream=order-1&typed=Order-1"));
        assert!(!confirms(&plan, "stream=order-1"));
    }

    #[test]
    fn a_password_does_not_influence_the_digest_on_the_page() {
        assert_eq!(
            form_digest(&params("login=a&password=secret")),
            form_digest(&params("login=a"))
        );
    }

    #[test]
    fn planning_does_not_run_the_work() {
        let has_run = AtomicBool::new(false);
        let work = async {
            has_run.store(true, Ordering::Relaxed);
            Ok(())
        };
        let plan = ActionPlan::new("Run", "a", Html::default(), work);
        assert!(!has_run.load(Ordering::Relaxed));
        assert!(matches!(plan.work.now_or_never(), Some(Ok(None))));
        assert!(has_run.load(Ordering::Relaxed));
    }
}
