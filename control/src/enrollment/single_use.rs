//! Ties a token for one use to the first name that joins with it. That name can repeat its join until the machine has
//! arrived in the cluster, because a response can be lost.

use fairlead_api::k8s_openapi::{ByteString, api::core::v1::Secret};
use fairlead_apiserver::TOKEN_NAMESPACE;
use fairlead_credentials::nodes;
use fairlead_objects::ObjectName;
use fairlead_pki::Role;
use fairlead_store::Store;
use fairlead_writer::Writer;
use tonic::Status;

use super::Record;

/// The keys in the token's Secret.
const USED_BY: &str = "used-by";
const USED_AT: &str = "used-at";

/// The first join with a token.
pub(super) struct FirstUse {
    name: String,
    /// What the cluster was like then. For a node, the store's revision. For a member, the id of the member that had the
    /// name, or 0.
    mark: u64,
}

impl FirstUse {
    /// `text` reads a key of the Secret.
    pub(super) fn read(text: impl Fn(&str) -> Option<String>) -> Option<Self> {
        Some(Self {
            name: text(USED_BY)?,
            mark: text(USED_AT)?.parse().ok()?,
        })
    }
}

/// Lets `name` use the token, or refuses that. The caller has just made a linearizable read.
pub(super) async fn spend(store: &Store, token: &Record, name: &str) -> Result<(), Status> {
    if !token.is_single_use {
        return Ok(());
    }
    let mark = match token.role {
        Role::Node => store.snapshot().revision().0,
        Role::Control => {
            let holder = store.named_members().into_iter().find(|it| it.name == name);
            holder.map_or(0, |holder| holder.member.id.0)
        }
    };
    let Some(first) = &token.first_use else {
        return note_use(store, token, name, mark).await;
    };
    let has_arrived = match token.role {
        Role::Node => nodes::has_arrived(&store.snapshot(), &first.name, first.mark)
            .map_err(|error| Status::internal(error.to_string()))?,
        Role::Control => mark != first.mark,
    };
    if first.name != name || has_arrived {
        return Err(used(&first.name));
    }
    Ok(())
}

async fn note_use(store: &Store, token: &Record, name: &str, mark: u64) -> Result<(), Status> {
    let mut user = String::new();
    // Of two machines that come at once, the second finds the first one's name when its write is repeated.
    let change = |secret: &mut Secret| {
        let data = secret.data.get_or_insert_default();
        for (key, value) in [(USED_BY, name.to_owned()), (USED_AT, mark.to_string())] {
            let entry = data.entry(key.to_owned());
            entry.or_insert_with(|| ByteString(value.into_bytes()));
        }
        user = String::from_utf8_lossy(&data[USED_BY].0).into_owned();
    };
    let writer = Writer::new(store.clone(), &fairlead_rules::RULES);
    let secret = ObjectName::new(TOKEN_NAMESPACE, &token.name);
    let written = writer.update::<Secret>(&secret, None, change).await;
    written
        .map_err(|error| Status::unavailable(format!("cannot note the token's use: {error}")))?;
    if user == name {
        Ok(())
    } else {
        Err(used(&user))
    }
}

fn used(by: &str) -> Status {
    Status::unauthenticated(format!(
        "the join token is for one machine, and {by} has used it: make a new one with `fairlead join-command`. \
         With --reusable, any number of machines can join"
    ))
}
