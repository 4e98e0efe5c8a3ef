//! The page behind each problem's `type`: what it means and what to do.

use crate::http::problem::Code;

/// What the caller should do about it.
pub fn advice(code: Code) -> &'static str {
    match code {
        Code::MalformedRequest => {
            "Send one JSON object (UTF-8, no deeper than `detail` says, no member twice) of the shape that /docs shows. Nothing was changed."
        }
        Code::InvalidField => {
            "`pointer` names the field, `detail` what is allowed there (`min` and `max` where there is a range). Unknown fields are refused, so that a misspelt one is noticed. Nothing was changed."
        }
        Code::Unauthenticated => "Send `Authorization: Bearer <token>` with a token that the configuration knows.",
        Code::TopicNotPermitted => {
            "The topic is not granted to this caller, or there is none of this name; callers without the role `admin` are not told which. Ask an administrator."
        }
        Code::RoleNotPermitted => "The call needs a higher role (use < operate < admin). Ask an administrator.",
        Code::ForeignHost => {
            "Without configured callers the service answers only under loopback names (localhost, 127.0.0.1, [::1]) and to no other page's script. Call it by such a name, configure [[callers]], or name yours in `allowed_hosts` or `allowed_origins`."
        }
        Code::NotFound => "See /docs for the paths there are.",
        Code::TopicNotFound => {
            "Look at the name. If it is right, PUT /v1/topics/{topic} creates it: a topic holds the policy for its keys, as window and lease."
        }
        Code::MachineNotFound => {
            "Look at the name. If it is right, PUT /v1/machines/{machine} creates it: its states, and which events lead from which to which."
        }
        Code::RecordNotFound => "There is no open claim of this key (and group): `state` says what there is. Nothing was changed.",
        Code::MethodNotAllowed => "See /docs for the methods of this path.",
        Code::RequestTimeout => "The body did not arrive in time; nothing was changed. Send it again.",
        Code::LeaseLost => {
            "Another owner has taken over, or the claim was released, forgotten or is past its time: stop the work, keep nothing of it, do not retry. `state`, `attempt` and `fence` say how the record stands."
        }
        Code::AlreadyCompleted => "The first outcome stands. Claim the key to read it.",
        Code::JobNotFound => "No home that could be asked just now has a job of this id.",
        Code::KeysNotKept => {
            "Records hold digests, not keys or topics. Only those of a topic with `keep_key: always` can be told apart later. `/records/forget-all` forgets the whole topic or a group."
        }
        Code::KeysNotIssued => "Give the topic the policy `keys: issued` first, or use any key you like.",
        Code::JobDiffers => "Nothing was begun. Repeat the job as it was first sent, or give it another id.",
        Code::TopicInUse => "Wait until the windows of its records have passed. `homes` says where they are.",
        Code::MachineInUse => {
            "A DELETE needs a machine without entities. A change that gives up a state, or a way out of one, needs one without entities in it, or a word on them: `migrate: {\"old\": \"new\"}` has them count as in another state, `{\"old\": \"old\"}` leaves them there under the new rules. `entities` says how many are where."
        }
        Code::VersionDiffers => "Read the topic again and repeat the PUT with its version.",
        Code::BatchTooLarge => "Split the batch; `max` is the most items of one. Nothing was applied.",
        Code::PayloadTooLarge => "Send less; `max` is the most bytes. Nothing was applied.",
        Code::UnsupportedMediaType => "Send `Content-Type: application/json`.",
        Code::UnknownRegion => {
            "A key is <prefix>:<rest>; `known` lists the prefixes. Or create the topic with a pinned_region or a default_region."
        }
        Code::RegionFixed => {
            "A key without a prefix gets the default one, so with another default the same keys would be other ones, and first again. Once no record lives, DELETE the topic and put it again."
        }
        Code::TokenUnknown => {
            "The topic has `keys: issued`. Have a key issued (POST /v1/topics/{topic}/tokens) and use it as it is. Keys from before the topic or all its records were forgotten are unknown, too. Nothing was changed."
        }
        Code::InvalidWindow => "`min` and `max` are the limits in milliseconds; \"forever\" is allowed too.",
        Code::QuotaExceeded => {
            "Nothing was changed. The caller sent more than its quota (`max` a second of what `quota` says). Ask again after `retry_after_ms`; ask for less at once, or have an administrator raise `requests_per_second` or `keys_per_second` of the caller."
        }
        Code::Internal => "A fault of the service. If it was a claim, repeat it with the same request_id.",
        Code::Overloaded => "Nothing was changed. Wait `retry_after_ms`, then ask again; slow down if it goes on.",
        Code::KeyBusy => {
            "Nothing was changed. Somebody's transaction (an SQL caller) holds the key and has neither committed nor rolled back. Ask again after `retry_after_ms`."
        }
        Code::IssuerUnavailable => {
            "Nothing was changed. The token names a key that the service does not have yet, and its issuer does not answer. Ask again after `retry_after_ms`; operators find the reason in the log."
        }
        Code::HomeUnavailable => {
            "Nothing was changed. The key's home cannot be reached, and the topic lets nobody decide in its place (`consistency`). Leave the message with the broker and ask again later."
        }
        Code::StoreUnavailable => "Nothing was changed. The home's database refused; operators find the reason in the log.",
        Code::ClaimOutcomeUnknown => {
            "The call was sent and its reply was lost. Repeat it with the same request_id (any instance): you get the grant if it was yours, and the truth if not. With another request_id you would meet your own claim as somebody else's."
        }
    }
}

/// A small page.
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
