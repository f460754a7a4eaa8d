//! Functions that describe the session and the statement.

use super::{Arguments, Registry};
use crate::engine::Settings;
use crate::engine::error::{Error, Result};
use crate::engine::types::Type::{Bool, Int4, Int8, Text};
use crate::engine::types::system::NAME;
use crate::engine::types::{Value, cast};

pub(super) fn register(r: &mut Registry) {
    r.scalar("annals_position", &[], Int8, |a| {
        let position = a
            .context
            .position
            .ok_or_else(|| Error::internal("the statement has no position"))?;
        cast::integer(position.try_into().ok(), Int8)
    });
    for name in ["current_user", "session_user"] {
        r.scalar(name, &[], NAME, |a| {
            Ok(Value::text(a.context.settings.user.clone()))
        });
    }
    r.scalar("current_database", &[], NAME, |a| {
        Ok(Value::text(a.context.settings.database.clone()))
    });
    r.scalar("current_schema", &[], NAME, |_| Ok(Value::text("public")));
    r.scalar("version", &[], Text, |a| setting("version", a));
    r.scalar("pg_backend_pid", &[], Int4, |a| {
        cast::apply(setting("pg_backend_pid", a)?, Int4, a.context.zone())
    });
    r.scalar("current_setting", &[Text], Text, |a| setting(a[0].str(), a));
    r.scalar("current_setting", &[Text, Bool], Text, |a| {
        match setting(a[0].str(), a) {
            Err(_) if a[1].is_true() => Ok(Value::Null),
            outcome => outcome,
        }
    });
}

fn setting(name: &str, arguments: &Arguments<'_>) -> Result<Value<'static>> {
    arguments
        .context
        .settings
        .lookup(name)
        .map(Value::text)
        .ok_or_else(|| Settings::unknown(name))
}
