//! Keeps secrets out of a bundle. An object's text stays only if its key is listed here, so a new field is hidden.

use serde_json::Value;

const HIDDEN: &str = "(hidden)";

/// Keys whose texts are names, addresses, states, amounts or times.
const KEPT: &str = "\
    accessModes address addresses addressType apiVersion architecture cidr cidrs claimName clusterIP clusterIPs \
    component concurrencyPolicy containerName containerRuntimeVersion controller cpu creationTimestamp \
    deletionTimestamp dnsPolicy driver effect ephemeral-storage eventTime except externalIPs externalName \
    externalTrafficPolicy fieldPath finalizers finishedAt firstTimestamp generateName host hostIP hostname hosts \
    image imageID imagePullPolicy ingressClassName internalTrafficPolicy ip ipFamilies ipFamilyPolicy kernelVersion \
    key kind kubeletVersion lastErrorTime lastHeartbeatTime lastScheduleTime lastSuccessTime lastTimestamp \
    lastTransitionTime lastUpdateTime loadBalancerClass loadBalancerIP loadBalancerSourceRanges maxSurge maxUnavailable memory \
    minAvailable mountPath name namespace nodeName operator osImage pathType phase podCIDR podCIDRs podIP pods \
    policyTypes port priorityClassName protocol provisioner qosClass reason resourceVersion restartPolicy \
    runtimeClassName schedule schedulerName secretName serviceAccountName sessionAffinity startedAt startTime \
    status storage storageClassName targetPort topologyKey type uid values volumeName vpc whenUnsatisfiable \
    backupTime checkSchedule endTime lastAttemptTime lastBackupTime lastCheckTime operation volumeBackupName";
/// Keys whose values are labels.
const LABELS: [&str; 4] = ["labels", "matchLabels", "nodeSelector", "selector"];
/// Maps whose own keys are a user's, and could equal a kept key.
const DROPPED: [&str; 6] = [
    "managedFields",
    "data",
    "headers",
    "options",
    "parameters",
    "volumeAttributes",
];
/// The annotations that change how a Service is balanced.
const ANNOTATIONS: [&str; 6] = [
    "scheduler",
    "forwarding",
    "tracking",
    "timeouts",
    "drain",
    "weights",
];
/// The reasons whose messages quote no command and no container's output.
const QUOTABLE: &str = "\
    AddressInUse AllocationFailed BackOff CertificateFailed CrashLoopBackOff CreateContainerConfigError ErrImagePull \
    Evicted FailedAttachVolume FailedCreatePodSandBox FailedMount FailedScheduling ImagePullBackOff Killing \
    NodeNotReady PolicyNotInForce Pulled Pulling ScalingReplicaSet Scheduled SuccessfulCreate SuccessfulDelete";

/// Hides the texts of an API object that are not known to be harmless.
pub(super) fn object(value: &mut Value) {
    field("", value);
}

fn field(key: &str, value: &mut Value) {
    match value {
        Value::String(text) if !lists(KEPT, key) => HIDDEN.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(|item| field(key, item)),
        Value::Object(entries) if key == "annotations" => entries.retain(|name, _| {
            let own = name.strip_prefix("net.fairlead.io/");
            own.is_some_and(|own| ANNOTATIONS.contains(&own))
        }),
        Value::Object(entries) if !LABELS.contains(&key) => {
            entries.retain(|name, _| !DROPPED.contains(&name.as_str()));
            let reason = entries.get("reason").and_then(Value::as_str);
            let is_quotable = key == "conditions" || reason.is_some_and(|it| lists(QUOTABLE, it));
            for (name, value) in entries {
                if !(name == "message" && is_quotable) {
                    field(name, value);
                }
            }
        }
        _ => {}
    }
}

fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

/// Removes the captured packets from the view `drops`. They hold payload.
pub(super) fn packets(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(packets),
        Value::Object(entries) => {
            entries.retain(|name, _| name != "frame");
            entries.values_mut().for_each(packets);
        }
        _ => {}
    }
}

/// Cuts each URL down to its scheme and host, and hides each JSON web token. JSON stays valid.
pub(super) fn text(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let is_border = |one: char| one.is_whitespace() || matches!(one, '"' | '\\');
    for piece in text.split_inclusive(is_border) {
        let word = piece.trim_end_matches(is_border);
        let token = word
            .find("eyJ")
            .filter(|at| word[*at..].matches('.').count() >= 2);
        let before_token = &word[..token.unwrap_or(word.len())];
        match before_token.split_once("://") {
            Some((scheme, rest)) => {
                // A password may contain a slash, and a query an `@`. Then no part is known to be the host.
                let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
                let is_clear = token.is_none() && !rest[host.len()..].contains('@');
                let host = host.rsplit('@').next().filter(|_| is_clear);
                clean.extend([scheme, "://", host.unwrap_or(HIDDEN)]);
            }
            None => clean.extend([before_token, token.map_or("", |_| HIDDEN)]),
        }
        clean.push_str(&piece[word.len()..]);
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_only_their_host_and_tokens_go() {
        for (given, expected) in [
            (r#"a "https://u:pw@h:1/p?t=x" b"#, r#"a "https://h:1" b"#),
            (
                r#"\"https://hooks.example/T0/secret\""#,
                r#"\"https://hooks.example\""#,
            ),
            ("db://u:p/w@h", "db://(hidden)"),
            ("Bearer=eyJa.b.c\nkeyJob", "Bearer=(hidden)\nkeyJob"),
        ] {
            assert_eq!(text(given), expected);
        }
    }
}
