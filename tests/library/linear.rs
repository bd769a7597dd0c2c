//! Tests of the verdict on answers from the key-value store. The answers must follow from the log, and the order of the
//! log must respect real time.

use synod_machine::kv::{KvCommand, KvReply, KvStore};
use synod_paxos::{Answer, AnyStateMachine, ClientId, Command, Decree, Done, Instance, RequestId};

use crate::model::lab::chaos::verdict::{Exchange, History, Told, Verdict, judge};
use crate::model::lab::chaos::workload::{StoreWorkload, Workload};

fn get() -> KvCommand {
    KvCommand::Get { key: b"k".to_vec() }
}

fn put(value: &str) -> KvCommand {
    KvCommand::Put { key: b"k".to_vec(), value: value.into() }
}

fn delete() -> KvCommand {
    KvCommand::Delete { key: b"k".to_vec() }
}

fn swap(expected: &str, value: &str) -> KvCommand {
    KvCommand::CompareAndSet {
        key: b"k".to_vec(),
        expected: Some(expected.into()),
        value: value.into(),
    }
}

/// Creates a log with these commands, and the matching requests of clients, one after another. Request `n` is sent at
/// the time `10 n`, and answered at `10 n + 5`.
fn run(commands: &[KvCommand]) -> (Vec<Exchange>, History) {
    let mut machine = AnyStateMachine::new(KvStore::default());
    let request = |(number, command): (u64, &KvCommand)| {
        let command = command.encode().unwrap();
        let id = RequestId { client: ClientId::original(number.into()), sequence: 0 };
        let answer = machine.apply(&command).unwrap();
        let payload = command.clone().into();
        let decree = Decree::Command(Command { id, acknowledged: 0, payload });
        let told = Told::Done(Done { instance: Instance(number), position: number, answer });
        let (asked, answered) = (10 * number, 10 * number + 5);
        (Exchange { client: number, command, asked, answered, id: Some(id), told }, (decree, true))
    };
    (0..).zip(commands).map(request).unzip()
}

fn verdict(exchanges: &[Exchange], log: &History) -> Verdict {
    judge(&StoreWorkload::new(1), exchanges, std::slice::from_ref(log)).verdict
}

fn answer(exchange: &mut Exchange, reply: &KvReply) {
    let Told::Done(done) = &mut exchange.told else { unreachable!() };
    done.answer = Answer::Reply(reply.encode().into());
}

/// The workload of the key-value store judges these answers without the log.
#[test]
fn an_answer_that_a_command_cannot_have_is_caught_without_the_log() {
    let (exchanges, _) = run(&[put("a"), get(), swap("a", "b"), swap("a", "c"), delete(), get()]);
    let doubt = |exchanges: &[Exchange]| StoreWorkload::new(1).judge(exchanges);
    assert_eq!(doubt(&exchanges), None);
    let value = |text: &str| Some(text.into());
    let never = "got an answer that the store never gives to this command";
    for (request, reply, why) in [
        (0, KvReply::Value(None), never),
        (1, KvReply::Replaced(value("a")), never),
        (2, KvReply::Replaced(value("c")), never),
        (3, KvReply::Differs(value("a")), never),
        (4, KvReply::NoCommand, never),
        (1, KvReply::Value(value("z")), "found a value that nobody wrote"),
        (5, KvReply::Value(value("c")), "found a value that nobody wrote"),
    ] {
        let mut exchanges = exchanges.clone();
        answer(&mut exchanges[request], &reply);
        let found = doubt(&exchanges).unwrap_or_default();
        assert!(found.ends_with(&format!("of client {request} {why}")), "{reply:?}: {found}");
    }
}

#[test]
fn answers_that_follow_from_the_log_hold() {
    let (mut exchanges, log) = run(&[put("a"), get(), swap("a", "b"), swap("a", "c"), get()]);
    assert!(verdict(&exchanges, &log).holds());
    exchanges[2].told = Told::Unknown;
    assert!(verdict(&exchanges, &log).holds(), "it is done, and its client does not know");
    exchanges[2].told = Told::Rejected;
    assert_eq!(verdict(&exchanges, &log).done_after_all, 1);
}

#[test]
fn a_stale_read_is_caught() {
    let (mut exchanges, log) = run(&[put("a"), put("b"), get()]);
    answer(&mut exchanges[2], &KvReply::Value(Some(b"a".into())));
    assert_eq!(verdict(&exchanges, &log).wrong_answers, 1, "the last value was another");
    // The old value would be a correct answer earlier in the log, before the second write. But the cluster had already
    // answered that write when the client sent the read.
    let (mut exchanges, log) = run(&[put("a"), get(), put("b")]);
    (exchanges[1].asked, exchanges[1].answered) = (30, 35);
    let found = verdict(&exchanges, &log);
    assert_eq!((found.wrong_answers, found.out_of_order), (0, 1), "{found:?}");
    exchanges[1].asked = 25;
    assert!(verdict(&exchanges, &log).holds(), "read and write overlap");
}

#[test]
fn a_lost_write_is_caught() {
    let (exchanges, mut log) = run(&[put("a"), put("b"), get()]);
    log[1] = (Decree::Noop, false);
    let found = verdict(&exchanges, &log);
    assert!(found.lost > 0 && found.wrong_answers > 0, "{found:?}");
}

/// The judge detects a write that was applied twice, even if the log has the write under two request ids.
#[test]
fn a_write_applied_twice_is_caught() {
    let (exchanges, mut log) = run(&[put("a"), put("b"), get()]);
    log.push(log[0].clone());
    assert_eq!(verdict(&exchanges, &log).applied_twice, 1);
    let Some(Decree::Command(command)) = log.last_mut().map(|(decree, _)| decree) else { return };
    command.id.sequence = 7;
    assert_eq!(verdict(&exchanges, &log).applied_twice, 1);
}

/// The description names the wrong request that comes first in the log, in whatever order the requests are given.
#[test]
fn the_first_wrong_request_is_named() {
    let (mut exchanges, log) = run(&[put("a"), get(), get(), get()]);
    answer(&mut exchanges[3], &KvReply::Value(None));
    answer(&mut exchanges[2], &KvReply::Value(None));
    exchanges.reverse();
    let (instance, words) = judge(&StoreWorkload::new(1), &exchanges, &[log]).wrong.unwrap();
    assert_eq!(instance, Instance(2));
    let expected = r"'get k' of client 2 got '\x00\x00', which does not follow from the log";
    assert_eq!(words, expected);
}

/// Two requests have the same id, so both get the answer to the only delete in the log.
#[test]
fn two_requests_with_one_command_in_the_log_are_caught() {
    let (mut exchanges, log) = run(&[put("a"), delete()]);
    exchanges.push(exchanges[1].clone());
    assert_eq!(verdict(&exchanges, &log).lost, 1, "both at the same time");
    (exchanges[2].asked, exchanges[2].answered) = (20, 25);
    assert_eq!(verdict(&exchanges, &log).lost, 1, "one after the other");
}

/// The log has another command under the id of a request whose outcome is unknown.
#[test]
fn a_command_that_nobody_requested_is_caught() {
    let (mut exchanges, log) = run(&[put("b"), get()]);
    (exchanges[0].command, exchanges[0].told) = (put("a").encode().unwrap(), Told::Unknown);
    assert_eq!(verdict(&exchanges, &log).applied_twice, 1);
}

/// A client that ended has requested a delete, and its request id is not known.
#[test]
fn a_command_without_a_known_id_needs_a_request() {
    let (mut exchanges, log) = run(&[put("a"), delete(), delete()]);
    (exchanges[2].id, exchanges[2].told) = (None, Told::Unknown);
    assert!(verdict(&exchanges, &log).holds());
    exchanges[2].told = Told::Rejected;
    assert_eq!(verdict(&exchanges, &log).done_after_all, 1);
    exchanges.pop();
    assert_eq!(verdict(&exchanges, &log).applied_twice, 1, "one delete under two ids");
    let (mut exchanges, log) = run(&[delete(), put("a")]);
    (exchanges[0].id, exchanges[0].told) = (None, Told::Unknown);
    (exchanges[0].asked, exchanges[0].answered) = (20, 25);
    assert_eq!(verdict(&exchanges, &log).out_of_order, 1, "requested after the put was answered");
}

/// Two clients use the same request id, so the second client gets the answer to the first client's command.
#[test]
fn an_answer_to_another_command_is_caught() {
    let (mut exchanges, log) = run(&[put("a"), put("b")]);
    (exchanges[1].id, exchanges[1].told) = (exchanges[0].id, exchanges[0].told.clone());
    let found = verdict(&exchanges, &log);
    assert_eq!((found.lost, found.wrong_answers), (1, 1), "{found:?}");
}

/// A read returns the value of a write that its client sends only later. The outcome of the write is unknown.
#[test]
fn a_value_from_the_future_is_caught() {
    let (mut exchanges, log) = run(&[put("a"), get()]);
    (exchanges[0].told, exchanges[0].asked, exchanges[0].answered) = (Told::Unknown, 20, 25);
    assert_eq!(verdict(&exchanges, &log).out_of_order, 1);
    exchanges[0].asked = 15;
    assert!(verdict(&exchanges, &log).holds(), "read and write overlap");
}
