//! Subscribers that stop reading do not affect other clients: memory stays bounded and appends stay
//! fast. Their subscriptions stay open, and resume when they read again. Subscriptions on a dead
//! connection are closed.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::call::READ;
use super::values;
use super::victim::Victim;
use crate::support::raw::{
    ACK, DATA, END_STREAM, HEADERS, PING, RST_STREAM, Raw, SETTINGS, WINDOW_UPDATE, setting,
};

const INITIAL_WINDOW_SIZE: u16 = 4;

const SUBSCRIBERS: u32 = 200;

/// Bytes that each subscriber reads before it stops.
const TAKEN: u32 = 100_000;

#[test]
fn subscribers_that_take_nothing_cost_nobody_anything_and_are_not_ended() {
    let _turn = super::TURN
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let mut victim = Victim::start(&["--set", "stall_timeout_ms=4000"]);
    // 40 MB, so that every page could be a full one.
    let data = format!("\"{}\"", "x".repeat(100_000));
    let append = |victim: &Victim, count| {
        for _ in 0..count {
            values::append("filled-1", Uuid::new_v4(), data.as_bytes())
                .answer(victim.port)
                .is(&["0"]);
        }
    };
    append(&victim, 400);
    victim.settle();
    let before = victim.resident();
    let mut connections: Vec<Raw> = (0..4)
        .map(|_| {
            let mut raw = Raw::open(victim.port, &setting(INITIAL_WINDOW_SIZE, TAKEN));
            raw.send(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
            for number in 0..SUBSCRIBERS / 4 {
                raw.begin(2 * number + 1, READ, 0);
                raw.send(
                    DATA,
                    END_STREAM,
                    2 * number + 1,
                    &values::subscribe_to_everything(),
                );
            }
            raw
        })
        .collect();
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(3) {
        append(&victim, 10);
    }
    let grown = victim.resident().saturating_sub(before) / 1024;
    // The canary appends meanwhile, which adds up to a memtable of 64 MiB.
    assert!(
        grown < 128 + 64,
        "{grown} MiB for {SUBSCRIBERS} subscribers that take nothing"
    );
    println!(
        "slow: {grown} MiB, {}",
        victim.survives("subscribers that take nothing")
    );
    crate::support::eventually("all are parked", || {
        (metric(&victim, "annals_readers_parked_total") >= f64::from(SUBSCRIBERS)).then_some(())
    });
    // They read again, and receive events.
    for raw in &mut connections {
        let mut taken = vec![0; SUBSCRIBERS as usize / 4];
        for number in 0..SUBSCRIBERS / 4 {
            raw.send(WINDOW_UPDATE, 0, 2 * number + 1, &TAKEN.to_be_bytes());
        }
        let deadline = Instant::now() + Duration::from_secs(20);
        while taken.iter().any(|taken| *taken < 2 * TAKEN as usize) {
            let frame = raw.read(deadline).expect("more for each");
            assert!(
                matches!(frame.kind, DATA | HEADERS | SETTINGS | WINDOW_UPDATE | PING),
                "{frame:?}"
            );
            match frame.kind {
                DATA => taken[frame.stream as usize / 2] += frame.payload.len(),
                PING => assert!(raw.send(PING, ACK, 0, &frame.payload)),
                _ => {}
            }
        }
    }
    assert_eq!(metric(&victim, SUBSCRIPTIONS), f64::from(SUBSCRIBERS));
    drop(connections);
    victim.survives("subscribers that were parked");
    victim.finish();
}

const SUBSCRIPTIONS: &str = "annals_subscriptions_active{kind=\"all\"}";

fn metric(victim: &Victim, name: &str) -> f64 {
    let metrics = crate::support::get(victim.port, "/metrics").body;
    let line = metrics.lines().find_map(|line| line.strip_prefix(name));
    line.map_or(0.0, |value| value.trim().parse().expect("a number"))
}

#[test]
fn a_subscriber_is_ended_when_its_connection_is_dead_and_only_then() {
    let _turn = super::TURN
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let settings = [
        "stall_timeout_ms=200",
        "keep_alive_interval_ms=500",
        "keep_alive_timeout_ms=2000",
    ];
    let victim = Victim::start(&settings.map(|setting| ["--set", setting]).concat());
    let data = vec![b'x'; 60_000];
    for _ in 0..20 {
        values::append("filled-1", Uuid::new_v4(), &data)
            .answer(victim.port)
            .is(&["0"]);
    }
    let mut subscribers = [(); 2].map(|()| {
        let mut raw = Raw::open(victim.port, &setting(INITIAL_WINDOW_SIZE, TAKEN));
        raw.begin(1, READ, 0);
        raw.send(DATA, END_STREAM, 1, &values::subscribe_to_everything());
        raw
    });
    crate::support::eventually("both subscribe", || {
        (metric(&victim, SUBSCRIPTIONS) == 2.0).then_some(())
    });
    // One answers pings but does not read, the other does neither.
    let [alive, dead] = &mut subscribers;
    let mut pings = 0;
    crate::support::eventually("the dead one is ended", || {
        while let Some(frame) = alive.read(Instant::now()) {
            assert_ne!(frame.kind, RST_STREAM, "{frame:?}");
            if frame.kind == PING && frame.flags & ACK == 0 {
                alive.send(PING, ACK, 0, &frame.payload);
                pings += 1;
            }
        }
        (pings > 6 && metric(&victim, SUBSCRIPTIONS) == 1.0).then_some(())
    });
    assert!(dead.is_ended());
    drop(subscribers);
    victim.finish();
}

/// However long a stop may take, a client that does not read its end is cut off long before.
#[test]
fn a_subscriber_that_takes_nothing_does_not_hold_up_a_stop() {
    let _turn = super::TURN
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let victim = Victim::start(&[
        "--set",
        "shutdown_timeout_ms=600000",
        "--set",
        "stall_timeout_ms=600000",
    ]);
    let data = vec![b'x'; 60_000];
    for _ in 0..20 {
        values::append("filled-1", Uuid::new_v4(), &data)
            .answer(victim.port)
            .is(&["0"]);
    }
    let mut raw = Raw::open(victim.port, &setting(INITIAL_WINDOW_SIZE, TAKEN));
    raw.begin(1, READ, 0);
    raw.send(DATA, END_STREAM, 1, &values::subscribe_to_everything());
    raw.wait_for(&[DATA]).expect("it is served");
    let log = victim.finish();
    assert!(
        log.contains("aborting calls") && log.contains("stopped"),
        "{log}"
    );
}
