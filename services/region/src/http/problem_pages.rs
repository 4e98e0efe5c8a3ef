//! The pages that a problem's `type` links to. Each explains the error and what to do.

use crate::http::problem::Code;

/// Returns what the caller should do about a problem.
pub fn advice(code: Code) -> &'static str {
    match code {
        Code::MalformedRequest => {
            "Send one JSON object in UTF-8, without duplicate fields and within the nesting limit. `detail` describes the error, and \
             /docs shows the expected format. Nothing was changed."
        }
        Code::InvalidField => {
            "Correct the field that `pointer` identifies. `detail` says which values are allowed, and `min` and `max` give the range if \
             there is one. Unknown fields are rejected, to catch misspellings. Nothing was changed."
        }
        Code::Unauthenticated => "Send `Authorization: Bearer <token>` with a token that the service is configured to accept.",
        Code::TopicNotPermitted => {
            "The topic does not exist, or this caller may not use it. Only callers with the `admin` role can tell the two apart. Check \
             the name, or ask an administrator for access."
        }
        Code::RoleNotPermitted => {
            "The request requires a higher role. From lowest to highest, the roles are `use`, `operate` and `admin`. Ask an administrator \
             for access."
        }
        Code::ForeignHost => {
            "When no callers are configured, the service accepts only loopback hosts (localhost, 127.0.0.1, [::1]) and rejects \
             cross-origin requests. Use a loopback host, configure [[callers]], or add your host to `allowed_hosts` or your origin to \
             `allowed_origins`."
        }
        Code::NotFound => "See /docs for the available paths.",
        Code::TopicNotFound => {
            "Check the topic name. To create the topic, call PUT /v1/topics/{topic} with the policy for its keys, such as the window and \
             the lease."
        }
        Code::MachineNotFound => {
            "Check the state machine name. To create the state machine, call PUT /v1/machines/{machine} with its states and transitions."
        }
        Code::RecordNotFound => {
            "The key has no open claim in this group, or the conflict does not exist. For a key, `state` gives its current state, and \
             `held_in_groups` lists any groups in which it is in doubt or exhausted. After a forget without a group, `groups` lists those \
             that have the key. Nothing was changed."
        }
        Code::MethodNotAllowed => "See the `Allow` header or /docs for the methods that this path supports.",
        Code::RequestTimeout => "The request body did not arrive in time. Nothing was changed. Retry the request.",
        Code::LeaseLost => {
            "Another owner has taken over, or the claim was released, was forgotten or has expired. Stop the work, discard its results \
             and do not retry this request. `state`, `attempt` and `fence` describe the current record. `state` can also be \
             `forgotten`, `expired` or `in_conflict`."
        }
        Code::AlreadyCompleted => "The outcome of the first completion is kept. Claim the key again to read it.",
        Code::JobNotFound => "No reachable home region has a job with this id. Check the id, or retry when all regions are reachable.",
        Code::KeysNotKept => {
            "Forgetting by time range requires a topic with `keep_key: always`. Other records store only a digest, which does not \
             identify their key or topic. Use `/records/forget-all` to forget the whole topic or one group."
        }
        Code::KeysNotIssued => "Set `keys: issued` on the topic first, or use keys of your own.",
        Code::JobDiffers => {
            "A job with this id already exists with different parameters. No job was started. Resend the original request, or use a new \
             `job_id`."
        }
        Code::TopicInUse => {
            "Resolve any held keys. Then forget all keys of the topic, or wait until `used_until`, by which they have expired. `homes` lists \
             the regions that may still have some."
        }
        Code::HoldOmitted => {
            "An update resets the fields that it omits, and without its hold policy the topic would run failed work again. Send \
             `on_failure`: `hold` keeps the policy, and `retry` removes it. Nothing was changed."
        }
        Code::FenceDiffers => {
            "The key no longer has the `fence` that the request names, so it has been claimed again, ended or forgotten since you saw it. \
             Look it up again. Nothing was changed."
        }
        Code::FenceRequired => {
            "The key is held or running, so the action must name the attempt that you have checked. Otherwise a late or repeated request \
             could free a later attempt. Look the key up, check its work, and send its `fence`. Nothing was changed."
        }
        Code::HoldEnforced => {
            "In observe mode every request gets `first`, so the topic's completed and running work would run again. To confirm that, add \
             `stop_enforcing=true` to the query. Nothing was changed."
        }
        Code::UnfinishedClaims => {
            "The action would let work run again that is in progress, in doubt or exhausted. For one key, `state` gives its state, and \
             `verifying` is set if a consumer is verifying it. For a topic, `unfinished` has the number in each state. Let the work \
             finish or resolve it, or confirm with `force` or `free_unfinished`. Nothing was changed."
        }
        Code::GroupNotFound => {
            "The service has not seen this consumer group use the topic. `groups` lists those that it has seen. After an import, a group \
             is known again from its first request. Nothing was changed."
        }
        Code::MachineInUse => {
            "A state machine can be deleted only when it has no entities. To remove a state or one of its transitions while entities are \
             in that state, list the state in `migrate`: `{\"old\": \"new\"}` treats them as being in another state, and `{\"old\": \
             \"old\"}` leaves them in place under the new rules. `entities` gives the number of affected entities and where they are."
        }
        Code::VersionDiffers => {
            "The version in `If-Match` is not the current one. Read the topic or state machine again, and retry with its current ETag."
        }
        Code::BatchTooLarge => "Split the batch. `max` is the maximum number of items per batch. Nothing was changed.",
        Code::PayloadTooLarge => "Send a smaller body. `max` is the maximum size in bytes. Nothing was changed.",
        Code::UnsupportedMediaType => "Send uncompressed UTF-8 JSON with `Content-Type: application/json`.",
        Code::UnknownRegion => {
            "Start the key with a region prefix, as in `eu:order-123`. `known` lists the valid prefixes. To use keys without a prefix, \
             create the topic with a `pinned_region` or a `default_region`."
        }
        Code::RegionFixed => {
            "`default_region` and `pinned_region` determine how keys are stored, so changing them would cause stored keys to be accepted \
             again. Wait until all records have expired, then delete and recreate the topic."
        }
        Code::TokenUnknown => {
            "The topic has `keys: issued`. Get a key from POST /v1/topics/{topic}/tokens and use it unchanged. Keys issued before the \
             topic or all of its records were forgotten are no longer valid. Nothing was changed."
        }
        Code::InvalidWindow => "Use a window between `min` and `max` milliseconds, or \"forever\".",
        Code::QuotaExceeded => {
            "The caller exceeded its quota of `max` requests or keys per second; `quota` says which. Nothing was changed. Retry after \
             `retry_after_ms` and send less at a time, or ask an administrator to raise the caller's `requests_per_second` or \
             `keys_per_second`."
        }
        Code::Internal => "The service encountered an internal error. If the request was a claim, retry it with the same `request_id`.",
        Code::Overloaded => {
            "A queue or buffer is full, or the deadline passed while the request was queued. Nothing was changed. Retry after \
             `retry_after_ms`, and reduce the request rate if the error persists."
        }
        Code::KeyBusy => {
            "An SQL caller's transaction has locked the key and has not yet committed or rolled back, or the key's topic is being \
             changed. Nothing was changed. Retry after `retry_after_ms`."
        }
        Code::IssuerUnavailable => {
            "The token is signed with a key that the service has not loaded, and fetching the issuer's keys failed. Nothing was changed. \
             Retry after `retry_after_ms`. The service log has the cause."
        }
        Code::HomeUnavailable => {
            "The key's home region is unreachable, and no other region can decide in its place (see the topic's `consistency`). Nothing \
             was changed. Leave the message unacknowledged and retry later. An unknown topic can get this code in place of \
             `topic-not-found`, because the unreachable home might have it."
        }
        Code::StoreUnavailable => "The home region's database returned an error. Nothing was changed. The service log has the cause.",
        Code::ClaimOutcomeUnknown => {
            "The request may have taken effect, but its response was lost. Retry it on any instance with the same `request_id`: you get \
             your original grant if there was one, and the current verdict otherwise. With a different `request_id`, your own claim would \
             look like another consumer's."
        }
    }
}

/// Renders the HTML page for a problem code.
pub fn page(code: Code) -> String {
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{c}</title><style>body{{font:16px/1.5 sans-serif;max-width:42em;margin:3em auto;padding:0 1em}}</style>\
         <h1>{c}</h1><p><b>{status}</b> {title}</p><p>{advice}</p></html>\n",
        c = code.as_str(),
        status = code.status(),
        title = code.title(),
        advice = advice(code)
    )
}
