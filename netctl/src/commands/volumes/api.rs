//! Reads and writes typed objects.

use anyhow::Context;
use fairlead_api::k8s_openapi::Resource;
use fairlead_client::{Client, Error};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    objects::{List, collection},
    source::decode,
};

/// The control plane, and the namespace that a command works in.
#[derive(Clone, Copy)]
pub(super) struct Api<'a> {
    pub(super) client: &'a Client,
    pub(super) namespace: &'a str,
}

impl Api<'_> {
    /// The same for the kinds that have no namespace.
    pub(super) fn cluster(&self) -> Self {
        Self {
            namespace: "",
            ..*self
        }
    }

    /// The objects of a namespace, or of the whole cluster.
    pub(super) async fn list<K: Resource + DeserializeOwned>(
        &self,
        namespace: Option<&str>,
    ) -> anyhow::Result<Vec<K>> {
        let list = self.client.get(&collection::<K>(namespace)).await;
        let list = list.with_context(|| format!("ask for {}", K::URL_PATH_SEGMENT))?;
        Ok(decode::<List<K>>(list)?.items)
    }

    /// The objects of the namespace that a field selector selects. It is already encoded for a URL.
    pub(super) async fn select<K: Resource + DeserializeOwned>(
        &self,
        selector: &str,
    ) -> anyhow::Result<Vec<K>> {
        let all = collection::<K>(Some(self.namespace));
        let path = format!("{all}?fieldSelector={selector}");
        Ok(decode::<List<K>>(self.client.get(&path).await?)?.items)
    }

    /// An object of the namespace, if it exists.
    pub(super) async fn get<K: Resource + DeserializeOwned>(
        &self,
        name: &str,
    ) -> anyhow::Result<Option<K>> {
        match self.client.get(&self.path::<K>(name)).await {
            Ok(object) => decode(object).map(Some),
            Err(Error::Refused { code, .. }) if code == 404 => Ok(None),
            Err(error) => Err(error).with_context(|| format!("ask for the {} {name}", K::KIND)),
        }
    }

    /// Creates an object in the namespace. It needs no `apiVersion` and no `kind`.
    pub(super) async fn create<K: Resource + DeserializeOwned>(
        &self,
        mut object: Value,
    ) -> anyhow::Result<K> {
        object["apiVersion"] = json!(K::API_VERSION);
        object["kind"] = json!(K::KIND);
        let path = collection::<K>(Some(self.namespace));
        let created = self.client.post(&path, &object).await;
        decode(created.with_context(|| format!("create a {}", K::KIND))?)
    }

    /// Changes an object by a merge patch.
    pub(super) async fn patch<K: Resource>(&self, name: &str, patch: &Value) -> anyhow::Result<()> {
        let patched = self.client.patch(&self.path::<K>(name), patch).await;
        patched
            .map(drop)
            .with_context(|| format!("change the {} {name}", K::KIND))
    }

    /// Deletes an object, if it exists.
    pub(super) async fn delete<K: Resource>(&self, name: &str) -> anyhow::Result<()> {
        self.delete_with::<K>(name, "").await
    }

    /// The same, but it fails if the object of that name has another uid.
    pub(super) async fn delete_exactly<K: Resource>(
        &self,
        name: &str,
        uid: &str,
    ) -> anyhow::Result<()> {
        self.delete_with::<K>(name, &format!("?uid={uid}")).await
    }

    async fn delete_with<K: Resource>(&self, name: &str, query: &str) -> anyhow::Result<()> {
        match self.client.delete(&(self.path::<K>(name) + query)).await {
            Err(Error::Refused { code, .. }) if code == 404 => Ok(()),
            deleted => deleted
                .map(drop)
                .with_context(|| format!("delete the {} {name}", K::KIND)),
        }
    }

    /// The path of an object of the namespace.
    pub(super) fn path<K: Resource>(&self, name: &str) -> String {
        format!("{}/{name}", collection::<K>(Some(self.namespace)))
    }
}

/// The HTTP status, if the server has refused the request.
pub(super) fn refusal(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref() {
        Some(Error::Refused { code, .. }) => Some(code.as_u16()),
        _ => None,
    }
}

/// Takes what the user may not read as missing.
pub(super) fn if_allowed<T: Default>(response: anyhow::Result<T>) -> anyhow::Result<T> {
    match response {
        Err(error) if refusal(&error) == Some(403) => Ok(T::default()),
        response => response,
    }
}
