//! The list of accounts that may consume from a group. It is the `$r` in the `$acl` of a system stream.

use annals_system_streams::group_streams;
use annals_system_streams::names::GROUP;
use serde_json::{Value, json};

use super::{Group, Groups};
use crate::{Error, Expected};

impl Groups {
    /// Returns the login names and groups of accounts that may consume from a group. `None` if the group
    /// has no list, so that the default rules apply.
    ///
    /// # Errors
    /// The caller may not read the metadata of system streams.
    pub async fn allowed_consumers(&self, group: &Group) -> Result<Option<Vec<String>>, Error> {
        let Some((_, metadata)) = self.client.metadata(&group.consumers_stream()).await? else {
            return Ok(None);
        };
        let metadata = annals_json::tree(&metadata).unwrap_or_default();
        // As on the server, a list that is invalid allows nobody.
        Ok(match metadata.get("$acl") {
            None => None,
            Some(Value::Object(acl)) => acl.get("$r").map(|names| match names.as_str() {
                Some(name) => vec![name.to_owned()],
                None => annals_json::from_value(names.clone()).unwrap_or_default(),
            }),
            Some(_) => Some(Vec::new()),
        })
    }

    /// Replaces the list of a group, or removes it. The group need not exist yet, and the list outlives it.
    /// Connected consumers that are no longer allowed are disconnected.
    ///
    /// # Errors
    /// The caller is not an administrator, or the names of source and group are too long together.
    pub async fn set_allowed_consumers(
        &self,
        group: &Group,
        names: Option<&[String]>,
    ) -> Result<(), Error> {
        let metadata = names.map_or_else(|| json!({}), |names| json!({ "$acl": { "$r": names } }));
        self.client
            .set_metadata(
                &group.consumers_stream(),
                Expected::Any,
                metadata.to_string(),
            )
            .await
            .map(drop)
    }
}

impl Group {
    fn consumers_stream(&self) -> String {
        let escaped = group_streams::escaped(&self.name);
        format!("{GROUP}{}::{escaped}-consumers", self.source)
    }
}
