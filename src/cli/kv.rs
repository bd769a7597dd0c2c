//! Commands that send a request to a running cluster: `synod put`, `get`, `delete`, `cas` and `keys` for the key-value
//! store, and `synod propose` for any state machine.

use std::ffi::OsString;
use std::io::{IsTerminal, stdout};
use std::time::Duration;

use clap::Parser;
use serde::Serialize;
use serde_bytes::ByteBuf;
use synod_machine::Machine;
use synod_machine::batch::{KvCondition, KvOperation, KvResult};
use synod_machine::kv::{Bytes, KvCommand, KvReply, MAX_KEY};
use synod_paxos::{Answer, Done, Instance, Outcome, Unknown};

use super::Application;
use super::bytes::{self, JsonBytes, for_terminal, quoted, word};
use super::config::{ConfigFile, duration, seconds};
use super::output::{Exit, Verdict, fail, fail_by, is_lost, json, say, say_bytes, warn};
use crate::client::driver::ClientError;
use crate::client::{Client, RequestName};
use crate::config::ClusterConfig;

/// The options of all commands that send a request.
#[derive(Debug, Parser)]
pub(super) struct RequestArgs {
    #[command(flatten)]
    file: ConfigFile,
    /// Wait at most this many seconds for the answer.
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    timeout: f64,
    /// Print one line of JSON. Keys and values are strings if they are UTF-8, and {"hex": "00ff"} otherwise.
    #[arg(long)]
    json: bool,
}

/// The option `--again`, for commands that must not be applied twice.
#[derive(Debug, Parser)]
struct Again {
    /// Send an earlier request again if its outcome is unknown. The command of a request is applied only once, however
    /// often you repeat the request. Give the name that was printed for the request, and the same arguments as before.
    #[arg(long, value_name = "NAME")]
    again: Option<RequestName>,
}

#[derive(Debug, Parser)]
struct Expire {
    /// Delete the key after this time, such as 30, 500ms or 2h. A number alone means seconds. A write without --expire
    /// removes any expiry.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    expire: Option<Duration>,
}

/// Store a value under a key.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod put colour blue --config local/cluster.toml
  synod put colour blue --config local/cluster.toml --again 120-4f3a9c0b7d21e8564f3a9c0b7d21e856-0
  synod put photo - --config local/cluster.toml < photo.jpg")]
pub(super) struct PutArgs {
    /// The key: any bytes.
    key: OsString,
    /// The value: any bytes. With -, the value is read from the standard input.
    value: OsString,
    #[command(flatten)]
    expire: Expire,
    #[command(flatten)]
    again: Again,
    #[command(flatten)]
    common: RequestArgs,
}

/// Print the value of a key. The exit code is 1 if the key does not exist.
///
/// In a file or a pipe, the output is exactly the stored bytes, without a newline at the end. On a terminal, control
/// characters are escaped. The read sees every write that was answered before.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod get colour --config local/cluster.toml
  synod get photo --config local/cluster.toml > photo.jpg")]
pub(super) struct GetArgs {
    /// The key: any bytes.
    key: OsString,
    #[command(flatten)]
    common: RequestArgs,
}

/// Delete a key and its value. The exit code is 0 even if the key does not exist.
#[derive(Debug, Parser)]
#[command(after_help = "Example:
  synod delete colour --config local/cluster.toml")]
pub(super) struct DeleteArgs {
    /// The key: any bytes.
    key: OsString,
    /// Delete the key only if it has this value, and otherwise exit with code 1.
    #[arg(long)]
    expect: Option<OsString>,
    #[command(flatten)]
    again: Again,
    #[command(flatten)]
    common: RequestArgs,
}

/// Replace the value of a key if the key has the expected value (compare-and-set), and otherwise exit with code 1.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod cas colour green --expect blue --config local/cluster.toml
  synod cas colour blue --config local/cluster.toml      if there is nothing yet")]
pub(super) struct CasArgs {
    /// The key: any bytes.
    key: OsString,
    /// The new value: any bytes. With -, the value is read from the standard input.
    value: OsString,
    #[command(flatten)]
    expire: Expire,
    /// The expected value. Without --expect, the key must not exist.
    #[arg(long)]
    expect: Option<OsString>,
    #[command(flatten)]
    again: Again,
    #[command(flatten)]
    common: RequestArgs,
}

pub(super) fn put(PutArgs { key, value, expire, again, common }: PutArgs) -> Exit {
    let value = bytes::value(value).map_err(fail_by(Verdict::BadUse))?;
    set(bytes::of(key), value, None, (&expire, &again, &common))
}

pub(super) fn get(GetArgs { key, common }: GetArgs) -> Exit {
    run(&KvCommand::Get { key: bytes::of(key) }, None, &common)
}

pub(super) fn delete(DeleteArgs { key, expect, again, common }: DeleteArgs) -> Exit {
    let key = bytes::of(key);
    let command = KvCommand::Delete { key: key.clone() };
    let Some(condition) = expect.map(bytes::of).map(KvCondition::Equal) else {
        return run(&command, Some(&again), &common);
    };
    run_batch(
        &[KvOperation::Get(key.clone()), KvOperation::Delete { key, condition }],
        &command,
        &again,
        &common,
    )
}

pub(super) fn cas(CasArgs { key, value, expect, expire, again, common }: CasArgs) -> Exit {
    let (key, expected) = (bytes::of(key), expect.map(bytes::of));
    let value = bytes::value(value).map_err(fail_by(Verdict::BadUse))?;
    set(key, value, Some(expected), (&expire, &again, &common))
}

/// A put, or a compare-and-set if something is expected.
fn set(
    key: Bytes,
    value: Bytes,
    expected: Option<Option<Bytes>>,
    (&Expire { expire }, again, common): (&Expire, &Again, &RequestArgs),
) -> Exit {
    let condition = expected
        .clone()
        .map_or(KvCondition::Always, |it| it.map_or(KvCondition::Absent, KvCondition::Equal));
    let batch = [
        KvOperation::Get(key.clone()),
        KvOperation::Set { key: key.clone(), value: value.clone(), condition, expire },
    ];
    let command = match expected {
        None => KvCommand::Put { key, value },
        Some(expected) => KvCommand::CompareAndSet { key, expected, value },
    };
    if expire.is_some() {
        run_batch(&batch, &command, again, common)
    } else {
        run(&command, Some(again), common)
    }
}

/// Sends a batch that reads a key and then writes it, and shows the answer like that to `command`.
fn run_batch(
    batch: &[KvOperation],
    command: &KvCommand,
    again: &Again,
    common: &RequestArgs,
) -> Exit {
    let payload = KvOperation::encode(batch).map_err(fail_by(Verdict::BadUse))?;
    let reading = |answer: &Answer| match (results(answer).as_slice(), answer) {
        ([KvResult::Value(found), KvResult::Changed(is_changed)], _) => {
            let reply = if *is_changed { KvReply::Replaced } else { KvReply::Differs };
            of_command(command, &Answer::Reply(reply(found.clone()).encode().into()))
        }
        ([_, KvResult::Changed(true)], _) => Shown::new(Verdict::Holds, "done"),
        ([_, KvResult::Changed(false)], _) => Shown::new(Verdict::Fails, "nothing was changed"),
        (_, Answer::NotKept(_)) => Shown::new(Verdict::Unknown, MAY_HAVE_CHANGED),
        _ => no_command(),
    };
    Requester::new(common)?.send_and_show(&payload, Some(again), &reading)
}

fn results(answer: &Answer) -> Vec<KvResult> {
    if let Answer::Reply(bytes) = answer {
        KvResult::decode(bytes).unwrap_or_default()
    } else {
        Vec::new()
    }
}

/// Send any bytes to the replicated state machine.
///
/// If the state machine is a ledger, it stores the bytes. A key-value store answers with an error if the bytes are not
/// one of its commands.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod propose 'a line of text' --config local/cluster.toml
  synod propose - --config local/cluster.toml < command.bin")]
pub(super) struct ProposeArgs {
    /// The command: any bytes. With -, the command is read from the standard input.
    command: OsString,
    #[command(flatten)]
    again: Again,
    #[command(flatten)]
    common: RequestArgs,
}

pub(super) fn propose(
    ProposeArgs { command, again, common }: ProposeArgs,
    application: &Application,
) -> Exit {
    let payload =
        bytes::command(command, application.max_command()).map_err(fail_by(Verdict::BadUse))?;
    let mut requester = Requester::new(&common)?;
    let machine = application.shown_as(&requester.config);
    requester.send_and_show(&payload, Some(&again), &|answer| of_any(machine, answer))
}

fn run(command: &KvCommand, again: Option<&Again>, common: &RequestArgs) -> Exit {
    let payload = command.encode().map_err(fail_by(Verdict::BadUse))?;
    Requester::new(common)?.send_and_show(&payload, again, &|answer| of_command(command, answer))
}

/// A client of the cluster, with the options of the command.
struct Requester<'a> {
    common: &'a RequestArgs,
    config: ClusterConfig,
    client: Client,
}

impl<'a> Requester<'a> {
    /// Reads the configuration and creates a client, or prints the error and returns the verdict for this error.
    fn new(common: &'a RequestArgs) -> Result<Self, Verdict> {
        let config = common.file.read_for_client().map_err(fail_by(Verdict::BadUse))?;
        let client = Client::new(&config).map_err(fail_by(Verdict::NotDone))?;
        Ok(Requester { common, config, client })
    }

    /// Sends a new command, or repeats an earlier request. Only reads have no option `--again`.
    fn send(&mut self, payload: &[u8], again: Option<&Again>) -> Result<Outcome, ClientError> {
        let within = Duration::from_secs_f64(self.common.timeout);
        let outcome = match again.map(|it| it.again) {
            None => self.client.read(payload, within)?,
            Some(Some(RequestName(id))) => self.client.ask_again(id, payload, within)?,
            Some(None) => self.client.propose(payload, within)?,
        };
        if !matches!(outcome, Outcome::Done(_)) {
            let stranger = self.client.stranger().map(str::to_owned);
            let causes = stranger.into_iter().chain(self.client.without_address());
            causes.for_each(|words| warn(format_args!("synod: {words}")));
        }
        Ok(outcome)
    }

    /// Sends a command and prints the answer. If the outcome is unknown, prints the name of the request, which the user
    /// can pass to `--again`.
    fn send_and_show(
        &mut self,
        payload: &[u8],
        again: Option<&Again>,
        reading: &dyn Fn(&Answer) -> Shown,
    ) -> Exit {
        let outcome = self.send(payload, again);
        let outcome = outcome.map_err(fail_by(Verdict::NotDone))?;
        let name = again.and_then(|_| self.client.last_request().map(RequestName));
        Ok(self.show(&outcome, name, again.is_none(), reading))
    }

    fn show(
        &self,
        outcome: &Outcome,
        name: Option<RequestName>,
        is_read: bool,
        reading: &dyn Fn(&Answer) -> Shown,
    ) -> Verdict {
        let (at, mut shown) = match outcome {
            Outcome::Done(Done { instance, position, answer }) => {
                (Some((*instance, *position)), reading(answer))
            }
            not_applied => (None, self.not_applied(not_applied, is_read)),
        };
        if let (Outcome::Unknown(Unknown::Silence), Some(name)) = (outcome, name) {
            shown.words += &format!(
                "; to ask again without doing it twice, repeat this command with --again {name}"
            );
        }
        match (self.common.json, &shown.value, shown.verdict) {
            (true, ..) => json(&Json::new(at, name, &shown)),
            (false, Some(value), Verdict::Holds) if stdout().is_terminal() => {
                say(for_terminal(value))
            }
            (false, Some(value), Verdict::Holds) => say_bytes(value),
            (false, None, Verdict::Holds) => say(&shown.words),
            (false, ..) => return fail(&shown.words, shown.verdict),
        }
        shown.verdict
    }

    /// Describes the outcome of a command that was not applied, or that may not have been applied.
    fn not_applied(&self, outcome: &Outcome, is_read: bool) -> Shown {
        if is_read {
            return not_read(outcome, self.common.timeout);
        }
        if let Some(why) = self.client.store_full() {
            let words = format!("refused, unless a copy of the request is still on its way: {why}");
            return Shown::new(Verdict::Unknown, words);
        }
        match outcome {
            Outcome::Unknown(Unknown::Silence) => {
                let words = format!(
                    "outcome unknown: no answer within {} s; it may have been done, or may yet be",
                    self.common.timeout
                );
                Shown::new(Verdict::Unknown, words)
            }
            Outcome::Unknown(why @ Unknown::Forgotten) => {
                let words =
                    format!("outcome unknown: {why}; see what is there before you ask again");
                Shown::new(Verdict::Unknown, words)
            }
            Outcome::Rejected(why) => {
                Shown::new(Verdict::NotDone, format!("not done, and never will be: {why}"))
            }
            Outcome::Done(_) => Shown::new(Verdict::Holds, "done"),
        }
    }
}

/// List keys, in the order of their bytes. The exit code is 1 if there are no keys.
///
/// The keys come in pages of up to 32 KB. Each page includes all writes that were
/// answered before. If a key is written between the reads of two pages, this key can appear on a later page.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod keys --config local/cluster.toml
  synod keys user/ --limit 100 --config local/cluster.toml --json")]
pub(super) struct KeysArgs {
    /// List only the keys that begin with these bytes.
    #[arg(default_value = "")]
    prefix: OsString,
    /// List at most this many keys. By default, all keys are listed.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print each value after its key. Long values are shortened, except with --json.
    #[arg(long)]
    values: bool,
    #[command(flatten)]
    common: RequestArgs,
}

#[derive(Serialize)]
struct JsonKeys {
    keys: Vec<JsonBytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<JsonBytes>>,
    /// Whether there are more keys than the limit.
    more: bool,
}

/// Lists the keys, page by page.
pub(super) fn keys(KeysArgs { prefix, limit, values, common }: KeysArgs) -> Exit {
    let mut requester = Requester::new(&common)?;
    let (prefix, mut after, mut left) = (bytes::of(prefix), None, limit.unwrap_or(u64::MAX));
    let (mut count, mut shown) =
        (0, JsonKeys { keys: Vec::new(), values: values.then(Vec::new), more: false });
    loop {
        let (keys, more) = page(&mut requester, &prefix, after.take(), left, values)?;
        after = keys.last().and_then(|(key, _)| key.strip_prefix(&*prefix)).map(Bytes::from);
        left = left.saturating_sub(keys.len() as u64);
        count += keys.len();
        for (key, value) in &keys {
            match (common.json, values) {
                (false, false) => say(word(key)),
                (false, true) => say(format_args!("{} {}", word(key), word(value))),
                (true, _) => {
                    shown.keys.push(key.as_slice().into());
                    shown.values.iter_mut().for_each(|all| all.push(value.as_slice().into()));
                }
            }
        }
        if !more || left == 0 || after.is_none() || is_lost() {
            shown.more = more;
            break;
        }
    }
    if common.json {
        json(&shown);
    }
    Ok((count > 0).into())
}

/// Returns one page of keys, with their values if wanted, and whether more keys follow.
fn page(
    requester: &mut Requester<'_>,
    prefix: &[u8],
    after: Option<Bytes>,
    limit: u64,
    values: bool,
) -> Result<(Vec<(ByteBuf, ByteBuf)>, bool), Verdict> {
    // Version 0.1.2 has stored longer keys. After most of them, a command has room only for a small limit.
    let is_long = after.as_ref().is_some_and(|rest| prefix.len() + rest.len() > MAX_KEY);
    let limit = if is_long { 1 } else { limit };
    let batch =
        [KvOperation::List { prefix: prefix.to_vec(), after: after.clone(), limit, values }];
    let command = KvCommand::List { prefix: prefix.to_vec(), after, limit };
    let payload = if values { KvOperation::encode(&batch) } else { command.encode() };
    let payload = payload.map_err(fail_by(Verdict::BadUse))?;
    let outcome = requester.send(&payload, None).map_err(fail_by(Verdict::NotDone))?;
    let shown = match &outcome {
        Outcome::Done(Done { answer, .. }) if values => match results(answer).pop() {
            Some(KvResult::Entries(entries, more)) => return Ok((entries, more)),
            Some(KvResult::TooLong) => {
                Shown::new(Verdict::Fails, "the next entry is too long for a page: use `synod get`")
            }
            _ => no_command(),
        },
        Outcome::Done(Done { answer, .. }) => {
            if let Answer::Reply(bytes) = answer
                && let Some(KvReply::Keys { keys, more }) = KvReply::decode(bytes)
            {
                return Ok((keys.into_iter().map(|key| (key, ByteBuf::new())).collect(), more));
            }
            of_command(&command, answer)
        }
        not_applied => requester.not_applied(not_applied, true),
    };
    Err(fail(shown.words, shown.verdict))
}

#[derive(Debug, PartialEq, Eq)]
struct Shown {
    verdict: Verdict,
    words: String,
    /// The value that a `get` command has found. Without `--json`, the command prints only this value.
    value: Option<Bytes>,
    named: Named,
}

/// The values in an answer. An inner `None` means that the key does not exist.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Named {
    /// The value that a `get` command has found. For commands other than `get`, the field `value` repeats one of the
    /// fields below, because earlier versions had only the field `value`.
    value: Option<JsonBytes>,
    /// The value of the key before the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<Option<JsonBytes>>,
    /// The current value of the key, if a compare-and-set expected another value.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<Option<JsonBytes>>,
    /// The state machine's reply to `synod propose`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reply: Option<JsonBytes>,
}

impl Named {
    fn previous(value: Option<JsonBytes>) -> Self {
        Named { value: value.clone(), previous: Some(value), ..Named::default() }
    }

    fn current(value: Option<JsonBytes>) -> Self {
        Named { value: value.clone(), current: Some(value), ..Named::default() }
    }

    fn reply(reply: JsonBytes) -> Self {
        Named { value: Some(reply.clone()), reply: Some(reply), ..Named::default() }
    }
}

impl Shown {
    fn new(verdict: Verdict, words: impl Into<String>) -> Self {
        Shown { verdict, words: words.into(), value: None, named: Named::default() }
    }
}

#[derive(Serialize)]
struct Json<'t> {
    /// The outcome of the command: "done", "not done" or "unknown".
    outcome: &'static str,
    /// Whether the command had an effect. A compare-and-set has no effect if it finds a value other than the expected
    /// one.
    applied: bool,
    #[serde(flatten)]
    named: &'t Named,
    /// The name of the request, for `--again`. `None` for a read, and for a request that was never sent.
    request: Option<String>,
    instance: Option<u64>,
    position: Option<u64>,
    /// Why the command was not done, or why its outcome is unknown.
    reason: Option<&'t str>,
}

impl<'t> Json<'t> {
    /// `at` is the instance and the position of the command in the history, if the command was applied. `name` is the
    /// name of the request.
    fn new(at: Option<(Instance, u64)>, name: Option<RequestName>, shown: &'t Shown) -> Self {
        Json {
            outcome: match (at, shown.verdict) {
                (Some(_), _) => "done",
                (None, Verdict::Unknown) => "unknown",
                (None, _) => "not done",
            },
            applied: shown.verdict == Verdict::Holds,
            named: &shown.named,
            request: name.map(|name| name.to_string()),
            instance: at.map(|(instance, _)| instance.0),
            position: at.map(|(_, position)| position),
            reason: (shown.verdict != Verdict::Holds).then_some(&*shown.words),
        }
    }
}

/// Describes the outcome of a read that has no answer after `timeout` seconds. A read changes nothing, so it does not
/// matter whether the cluster has done it.
fn not_read(outcome: &Outcome, timeout: f64) -> Shown {
    let why = match outcome {
        Outcome::Rejected(why) => {
            return Shown::new(Verdict::NotDone, format!("nothing was read: {why}"));
        }
        Outcome::Unknown(Unknown::Silence) => format!("no answer within {timeout} s"),
        Outcome::Unknown(_) | Outcome::Done(_) => "the cluster does not keep the answer".to_owned(),
    };
    Shown::new(Verdict::Unknown, format!("{why}; a read changes nothing, so ask again"))
}

fn as_json(value: Option<&Bytes>) -> Option<JsonBytes> {
    value.map(|value| JsonBytes::from(&**value))
}

fn of_any(machine: Machine, answer: &Answer) -> Shown {
    let bytes = match answer {
        Answer::Reply(bytes) => bytes,
        Answer::Panicked => return panicked(),
        Answer::TooLong(_) | Answer::NotKept(_) => {
            let words = format!("done; the state machine's reply: {answer}");
            return Shown::new(Verdict::Holds, words);
        }
    };
    let reply = JsonBytes::from(&**bytes);
    let is_no_command =
        machine == Machine::Kv && KvReply::decode(bytes) == Some(KvReply::NoCommand);
    let shown = match is_no_command {
        true => no_command(),
        false => {
            let words = format!("done; the state machine said {}", quoted(bytes));
            Shown::new(Verdict::Holds, words)
        }
    };
    Shown { named: Named::reply(reply), ..shown }
}

fn no_command() -> Shown {
    let words = "the key-value store says that this is no command of its own; it is in the history, and \
                 has changed nothing";
    Shown::new(Verdict::Fails, words)
}

fn panicked() -> Shown {
    let words = "the state machine panicked at this command, which has no effect";
    Shown::new(Verdict::Fails, words)
}

fn of_command(command: &KvCommand, answer: &Answer) -> Shown {
    let reply = match answer {
        Answer::Reply(bytes) => KvReply::decode(bytes),
        Answer::NotKept(_) => return without_reply(command),
        Answer::TooLong(_) => None,
        Answer::Panicked => return panicked(),
    };
    match reply {
        Some(KvReply::Value(value)) => {
            let named = Named { value: as_json(value.as_ref()), ..Named::default() };
            let shown = match &value {
                None => Shown::new(Verdict::Fails, "there is no such key"),
                Some(value) => Shown::new(Verdict::Holds, quoted(value)),
            };
            Shown { named, value, ..shown }
        }
        Some(KvReply::Replaced(before)) => {
            let named = Named::previous(as_json(before.as_ref()));
            let words = replaced(command, before.as_deref());
            Shown { named, ..Shown::new(Verdict::Holds, words) }
        }
        Some(KvReply::Differs(now)) => {
            let named = Named::current(as_json(now.as_ref()));
            let words = match &now {
                Some(now) => format!("nothing was changed: there is {}", quoted(now)),
                None => "nothing was changed: there is no such key".to_owned(),
            };
            Shown { named, ..Shown::new(Verdict::Fails, words) }
        }
        Some(KvReply::NoCommand | KvReply::Keys { .. }) | None => {
            let words = format!("this is no key-value store: it said {answer}");
            Shown::new(Verdict::Fails, words)
        }
    }
}

fn replaced(command: &KvCommand, before: Option<&[u8]>) -> String {
    match (command, before) {
        (KvCommand::Delete { .. }, Some(before)) => {
            format!("done; it was {}", quoted(before))
        }
        (KvCommand::Delete { .. }, None) => "nothing to delete: there was no such key".to_owned(),
        (_, Some(before)) => format!("done; before, there was {}", quoted(before)),
        (_, None) => "done; before, there was no such key".to_owned(),
    }
}

const MAY_HAVE_CHANGED: &str =
    "the cluster does not keep any more whether something was changed; get what is there now";

/// Describes a command that was applied, but whose reply is lost. The cluster had deleted the reply before the client
/// asked again.
fn without_reply(command: &KvCommand) -> Shown {
    let (verdict, words) = match command {
        KvCommand::Put { .. } | KvCommand::Delete { .. } => {
            (Verdict::Holds, "done; the cluster does not keep any more what was there before")
        }
        KvCommand::Get { .. } | KvCommand::List { .. } => {
            (Verdict::Unknown, "the cluster does not keep the reply any more; get it again")
        }
        KvCommand::CompareAndSet { .. } => (Verdict::Unknown, MAY_HAVE_CHANGED),
    };
    Shown::new(verdict, words)
}

#[cfg(test)]
mod tests {
    use synod_paxos::Rejected;

    use super::*;

    fn key() -> Bytes {
        b"k".to_vec()
    }

    /// If the reply is lost, a write still counts as done. If the reply to a read or a compare-and-set is lost, the
    /// outcome is unknown, and the text explains what to do.
    #[test]
    fn a_reply_that_is_not_kept_is_said_to_be_so() {
        let value = || b"v".to_vec();
        let compare = KvCommand::CompareAndSet { key: key(), expected: None, value: value() };
        let list = KvCommand::List { prefix: key(), after: None, limit: 9 };
        let commands = [
            (KvCommand::Put { key: key(), value: value() }, Verdict::Holds, "done"),
            (KvCommand::Delete { key: key() }, Verdict::Holds, "done"),
            (KvCommand::Get { key: key() }, Verdict::Unknown, "get it again"),
            (list, Verdict::Unknown, "get it again"),
            (compare, Verdict::Unknown, "get what is there now"),
        ];
        for (command, expected, remedy) in commands {
            let shown = of_command(&command, &Answer::NotKept(9));
            assert_eq!((&shown.value, shown.verdict), (&None, expected), "{command}");
            let words = shown.words;
            assert!(words.contains("does not keep") && words.contains(remedy), "{words}");
        }
    }

    #[test]
    fn a_read_without_an_answer_is_not_said_to_have_been_done() {
        let again = "a read changes nothing, so ask again";
        for (outcome, expected, words) in [
            (Outcome::Unknown(Unknown::Silence), Verdict::Unknown, again),
            (Outcome::Unknown(Unknown::Forgotten), Verdict::Unknown, again),
            (Outcome::Rejected(Rejected::NoPrimary), Verdict::NotDone, "nothing was read: nobody"),
        ] {
            let shown = not_read(&outcome, 5.0);
            assert_eq!(shown.verdict, expected, "{}", shown.words);
            assert!(
                shown.words.contains(words) && !shown.words.contains("done"),
                "{}",
                shown.words
            );
        }
    }

    /// The output for a missing key differs from the output for every value, even for the value `nothing`.
    #[test]
    fn no_value_is_told_apart_from_any() {
        let get = KvCommand::Get { key: key() };
        let put = KvCommand::Put { key: key(), value: key() };
        let delete = KvCommand::Delete { key: key() };
        let shown = |command: &KvCommand, reply: KvReply| {
            let shown = of_command(command, &Answer::Reply(reply.encode().into()));
            let json = Json::new(Some((Instance(7), 6)), None, &shown);
            (shown.words.clone(), serde_json::to_value(json).unwrap())
        };
        let there = |text: &[u8]| Some(text.to_vec());
        for (command, named) in [(&put, "previous"), (&delete, "previous")] {
            let (none, json) = shown(command, KvReply::Replaced(None));
            assert!(json.get(named).unwrap().is_null() && none.contains("no such key"), "{none}");
            let (nothing, json) = shown(command, KvReply::Replaced(there(b"nothing")));
            assert_eq!(json[named], "nothing");
            assert!(nothing.contains("\"nothing\""), "{nothing}");
        }
        let (escaped, json) = shown(&put, KvReply::Replaced(there(b"\x1b[31m\xff")));
        assert_eq!(json["previous"]["hex"], "1b5b33316dff");
        assert!(escaped.contains("\"\\u{1b}[31m\\xff\""), "{escaped}");
        let (_, json) = shown(&get, KvReply::Value(None));
        assert!(json.get("value").unwrap().is_null() && json.get("previous").is_none());
    }

    /// Programs written for earlier versions read the value from the same field for every command.
    #[test]
    fn json_has_the_value_under_the_name_of_earlier_versions() {
        let json = |shown: &Shown| serde_json::to_value(Json::new(None, None, shown)).unwrap();
        let put = KvCommand::Put { key: key(), value: key() };
        for reply in [KvReply::Replaced(Some(key())), KvReply::Differs(Some(key()))] {
            let shown = json(&of_command(&put, &Answer::Reply(reply.encode().into())));
            assert_eq!(shown["value"], "k", "{shown}");
        }
        assert_eq!(json(&of_any(Machine::Ledger, &Answer::Reply(key().into())))["value"], "k");
        let unknown = json(&Shown::new(Verdict::Unknown, "no answer"));
        assert_eq!(unknown.get("value"), Some(&serde_json::Value::Null));
    }

    #[test]
    fn a_store_that_knows_no_such_command_is_heard() {
        let reply = Answer::Reply(KvReply::NoCommand.encode().into());
        let shown = of_any(Machine::Kv, &reply);
        assert_eq!(shown.verdict, Verdict::Fails);
        assert!(shown.words.contains("no command of its own"), "{}", shown.words);
        assert_eq!(of_any(Machine::Ledger, &reply).verdict, Verdict::Holds);
    }
}
