//! Groups under every order of what can happen to them.

use proptest::prelude::*;
use proptest::strategy::Strategy as _;
use uuid::Uuid;

use super::{Strategy, *};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn id(number: u64) -> EventId {
    EventId::new(Uuid::from_u128(u128::from(number) + 1)).expect("not nil")
}

fn message(at: u64, key: u64) -> Message {
    Message {
        place: Origin::Source(at),
        id: id(at),
        key,
        retries: 0,
    }
}

fn group(settings: Settings) -> Group {
    Group::new(settings, None, seconds(0))
}

fn with(strategy: Strategy) -> Settings {
    Settings {
        strategy,
        max_retries: 2,
        ..Settings::default()
    }
}

/// Delivers messages. Returns the consumer and the place of each.
fn delivered(group: &mut Group, now: u64) -> Vec<(ConsumerId, u64)> {
    let place = |delivery: Delivery| match delivery.message.place {
        Origin::Source(at) => (delivery.consumer, at),
        Origin::Parked(at) => (delivery.consumer, at + 1_000),
    };
    group.deliver(seconds(now)).into_iter().map(place).collect()
}

#[test]
fn consumers_take_turns_and_none_gets_more_than_it_has_slots() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 2).expect("room");
    group.join(2, 1).expect("room");
    (0..6).for_each(|at| group.push(message(at, at)));
    assert_eq!(delivered(&mut group, 0), [(1, 0), (2, 1), (1, 2)]);
    group.ack(1, id(0));
    assert_eq!(delivered(&mut group, 0), [(1, 3)]);
}

#[test]
fn a_discarded_message_is_neither_delivered_nor_parked_and_the_checkpoint_passes_it() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 2).expect("room");
    for at in 0..3 {
        group.push(message(at, at));
    }
    assert_eq!(delivered(&mut group, 0), [(1, 0), (1, 1)]);
    assert!(
        group
            .nack(1, id(1), NackAction::Park, "why", seconds(0))
            .is_some()
    );

    // One is in flight, one is being parked, and one waits.
    for at in 0..3 {
        group.discard(Origin::Source(at));
    }
    assert_eq!(
        group.nack(1, id(0), NackAction::Park, "why", seconds(0)),
        None
    );
    assert_eq!(group.expire(seconds(1_000)), []);
    assert_eq!(delivered(&mut group, 1_000), []);
    assert_eq!(group.finished_to(), Some(2));
    assert_eq!(group.take_left().len(), 3);
    assert_eq!(group.slots(1), Some((2, 0)));
}

#[test]
fn discarding_keeps_the_order_of_a_pinned_key() {
    let mut group = group(with(Strategy::Pinned));
    group.join(1, 9).expect("room");
    for at in 0..5 {
        group.push(message(at, 7));
    }
    group.discard(Origin::Source(0));
    assert_eq!(delivered(&mut group, 0), [(1, 1)]);
    group.discard(Origin::Source(2));
    assert_eq!(delivered(&mut group, 0), [], "the key is still busy");
    group.discard(Origin::Source(1));
    assert_eq!(delivered(&mut group, 0), [(1, 3)]);
}

#[test]
fn diverted_messages_can_be_discarded() {
    let mut group = group(with(Strategy::DispatchToSingle));
    group.join(1, 1).expect("room");
    group.join(2, 1).expect("room");
    for at in 0..3 {
        group.push(message(at, at));
    }

    // Nobody may receive the first. The second fills the slot for which the third is then reserved.
    let may_receive = |consumer, place| consumer == 2 && place != Origin::Source(0);
    assert_eq!(group.deliver_permitted(seconds(0), may_receive).len(), 1);
    assert_eq!(group.withheld(), 1);

    group.discard(Origin::Source(2));
    assert_eq!(group.withheld(), 1);
    group.discard(Origin::Source(0));
    assert_eq!(group.withheld(), 0);
    group.ack(2, id(1));
    assert_eq!(delivered(&mut group, 0), []);
    assert_eq!(group.finished_to(), Some(2));
}

#[test]
fn the_first_consumer_gets_all_until_its_slots_are_used() {
    let mut group = group(with(Strategy::DispatchToSingle));
    group.join(7, 2).expect("room");
    group.join(8, 9).expect("room");
    (0..4).for_each(|at| group.push(message(at, at)));
    assert_eq!(delivered(&mut group, 0), [(7, 0), (7, 1), (8, 2), (8, 3)]);
}

#[test]
fn a_message_that_fails_too_often_is_parked_and_holds_the_checkpoint_until_it_is_durable() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 5).expect("room");
    (10..12).for_each(|at| group.push(message(at, at)));
    delivered(&mut group, 0);
    group.ack(1, id(11));
    for _ in 0..2 {
        assert_eq!(
            group.nack(1, id(10), NackAction::Retry, "", seconds(0)),
            None
        );
        assert_eq!(delivered(&mut group, 0), [(1, 10)]);
    }
    let park = group
        .nack(1, id(10), NackAction::Retry, "", seconds(0))
        .expect("parked");
    assert_eq!(park.reason, "Reached retry count of 2");
    assert_eq!(group.last_checkpoint(), Some(9));
    group.parked(park.message.place);
    assert_eq!(group.last_checkpoint(), Some(11));
    assert_eq!(
        group.counts(),
        Counts {
            delivered: 4,
            acked: 1,
            parked: 1,
            retried: 2
        }
    );
}

#[test]
fn a_message_that_is_set_aside_holds_the_checkpoint_and_nothing_of_its_key() {
    let mut group = group(with(Strategy::Pinned));
    group.join(1, 5).expect("room");
    group.push(message(1, 7));
    assert_eq!(delivered(&mut group, 0), [(1, 1)]);
    let park = group
        .set_aside(message(2, 7), "unclear".into())
        .expect("it is new");
    assert_eq!(
        (park.message.place, &*park.reason),
        (Origin::Source(2), "unclear")
    );
    assert_eq!(group.set_aside(message(2, 7), String::new()), None, "once");
    group.push(message(3, 7));
    group.parked(Origin::Source(2));
    assert!(
        delivered(&mut group, 0).is_empty(),
        "the first of the key is still with its consumer"
    );
    assert_eq!(group.last_checkpoint(), Some(0));
    group.ack(1, id(1));
    assert_eq!(delivered(&mut group, 0), [(1, 3)]);
    assert_eq!(
        (group.last_checkpoint(), group.counts().parked),
        (Some(2), 1)
    );
}

#[test]
fn a_timed_out_message_is_redelivered_and_a_late_ack_is_ignored() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 1).expect("room");
    group.push(message(0, 0));
    delivered(&mut group, 0);
    assert!(group.expire(seconds(29)).is_empty());
    assert!(delivered(&mut group, 29).is_empty());
    group.join(2, 1).expect("room");
    assert!(group.expire(seconds(30)).is_empty());
    assert_eq!(delivered(&mut group, 30), [(2, 0)]);
    group.ack(1, id(0));
    assert_eq!(
        group.sizes(),
        (0, 0, 1),
        "the one that has it has not answered"
    );
    group.ack(2, id(0));
    assert_eq!(group.last_checkpoint(), Some(0));
}

#[test]
fn messages_of_a_departed_consumer_are_redelivered_without_counting_a_retry() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 2).expect("room");
    (0..2).for_each(|at| group.push(message(at, at)));
    delivered(&mut group, 0);
    group.leave(1);
    group.join(2, 2).expect("room");
    let again = group.deliver(seconds(1));
    assert!(
        again.iter().all(|delivery| delivery.message.retries == 0),
        "{again:?}"
    );
    assert_eq!(again.len(), 2);
}

#[test]
fn checkpoints_come_by_count_and_by_time() {
    let settings = Settings {
        min_checkpoint: 2,
        max_checkpoint: 5,
        ..with(Strategy::RoundRobin)
    };
    let mut group = group(settings);
    group.join(1, 100).expect("room");
    (0..20).for_each(|at| group.push(message(at, at)));
    delivered(&mut group, 0);
    group.ack(1, id(0));
    assert_eq!(group.checkpoint(seconds(9)), None, "one is too few");
    group.ack(1, id(1));
    assert_eq!(group.checkpoint(seconds(1)), None, "too early");
    assert_eq!(group.checkpoint(seconds(2)), Some(1));
    group.checkpointed(1, seconds(2));
    (2..7).for_each(|at| group.ack(1, id(at)));
    assert_eq!(group.checkpoint(seconds(2)), Some(6));
}

#[test]
fn what_is_done_while_a_checkpoint_is_written_counts_for_the_next() {
    let mut group = group(Settings {
        min_checkpoint: 1,
        ..with(Strategy::RoundRobin)
    });
    group.join(1, 9).expect("room");
    (0..3).for_each(|at| group.push(message(at, at)));
    delivered(&mut group, 0);
    group.ack(1, id(0));
    assert_eq!(group.checkpoint(seconds(2)), Some(0));
    group.ack(1, id(1));
    group.ack(1, id(2));
    group.checkpointed(0, seconds(3));
    assert_eq!(
        group.checkpoint(seconds(5)),
        Some(2),
        "without anything else happening"
    );
}

#[test]
fn the_next_leader_delivers_what_is_not_done_and_nothing_else() {
    let settings = Settings {
        min_checkpoint: 1,
        ..with(Strategy::RoundRobin)
    };
    let mut before = group(settings);
    before.join(1, 9).expect("room");
    (0..9).for_each(|at| before.push(message(at, at)));
    delivered(&mut before, 0);
    [0, 1, 3, 4, 7]
        .into_iter()
        .for_each(|at| before.ack(1, id(at)));
    let at = before.checkpoint(seconds(2)).expect("due");
    assert_eq!((at, before.done_above(at).as_str()), (1, "1+2 2+1"));
    before.checkpointed(at, seconds(2));
    assert_eq!(before.last_checkpoint(), None);
    before.ack(1, id(5));
    assert_eq!(
        before.last_checkpoint(),
        Some(1),
        "the same, and more beside it"
    );

    let mut next = Group::resumed(settings, at, &before.done_above(at), seconds(9));
    next.join(1, 9).expect("room");
    (2..10).for_each(|at| next.push(message(at, at)));
    assert_eq!(delivered(&mut next, 9), [(1, 2), (1, 6), (1, 8), (1, 9)]);
    next.ack(1, id(2));
    assert_eq!(
        next.checkpoint(seconds(11)),
        Some(5),
        "what was done before counts"
    );
    assert_eq!(next.done_above(5), "1+1");
}

#[test]
fn skipped_events_move_the_checkpoint_only_in_large_numbers() {
    let mut group = group(Settings {
        min_checkpoint: 1,
        ..with(Strategy::RoundRobin)
    });
    group.passed(999);
    assert_eq!(
        group.checkpoint(seconds(3)),
        None,
        "it may be its own checkpoint"
    );
    assert_eq!(group.last_checkpoint(), Some(999));
    group.passed(1_000);
    assert_eq!(group.checkpoint(seconds(1)), None, "too early");
    assert_eq!(group.checkpoint(seconds(2)), Some(1_000));
    group.push(message(1_001, 0));
    group.passed(9_000);
    assert_eq!(group.checkpoint(seconds(3)), Some(1_000));
}

#[test]
fn replayed_messages_go_first_and_their_completion_is_reported() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 10).expect("room");
    group.push(message(5, 5));
    group.push(Message {
        place: Origin::Parked(0),
        id: id(1),
        key: 1,
        retries: 0,
    });
    assert!(!group.has_replayed(1));
    assert_eq!(delivered(&mut group, 0), [(1, 1_000), (1, 5)]);
    group.ack(1, id(1));
    assert!(group.has_replayed(1));
    assert_eq!(
        group.last_checkpoint(),
        Some(4),
        "a parked message is not of the source"
    );
}

#[test]
fn a_full_group_rejects_another_consumer() {
    let mut group = group(Settings {
        max_consumers: Some(1),
        ..with(Strategy::RoundRobin)
    });
    group.join(1, 1).expect("room");
    assert_eq!(group.join(2, 1), Err(Full));
    group.leave(1);
    assert_eq!(group.join(2, 1), Ok(()));
}

fn with_delay(strategy: Strategy) -> Settings {
    Settings {
        strategy,
        retry_delay: RetryDelay::RECOMMENDED,
        ..Settings::default()
    }
}

#[test]
fn an_outage_of_half_a_minute_parks_nothing_and_keeps_the_order_of_each_key() {
    let mut group = group(with_delay(Strategy::Pinned));
    group.join(1, 10).expect("room");
    for at in 0..6 {
        group.push(message(at, at % 2));
    }

    // The consumer fails at once, whenever it gets a message.
    let mut attempts = Vec::new();
    for now in 0..=30 {
        for (_, at) in delivered(&mut group, now) {
            assert!(at < 2, "{at} overtook a delayed message of its key");
            let park = group.nack(1, id(at), NackAction::Retry, "down", seconds(now));
            assert_eq!(park, None);
            if at == 0 {
                attempts.push(now);
            }
        }
    }
    assert_eq!(attempts, [0, 1, 3, 7, 15]);
    assert_eq!(group.sizes(), (6, 2, 0));

    for expected in [[0, 1], [2, 3], [4, 5]] {
        assert_eq!(delivered(&mut group, 31), expected.map(|at| (1, at)));
        for at in expected {
            group.ack(1, id(at));
        }
    }
    assert_eq!(group.finished_to(), Some(5));
}

#[test]
fn a_delayed_message_holds_the_checkpoint_a_replay_and_its_place_in_the_buffer() {
    let mut group = group(with_delay(Strategy::RoundRobin));
    group.join(1, 2).expect("room");
    group.push(message(5, 5));
    group.push(Message {
        place: Origin::Parked(0),
        ..message(1, 1)
    });
    assert_eq!(delivered(&mut group, 0).len(), 2);
    assert_eq!(group.expire(seconds(30)), []);

    // Later messages are delivered meanwhile.
    group.push(message(6, 6));
    assert_eq!(delivered(&mut group, 30), [(1, 6)]);
    group.ack(1, id(6));
    assert_eq!(group.finished_to(), Some(4));
    assert!(!group.has_replayed(1));
    assert_eq!(group.room(), group.settings().history_buffer - 2);
    assert_eq!(delivered(&mut group, 31), [(1, 1_000), (1, 5)]);
}

#[test]
fn discarding_a_delayed_message_unblocks_its_key() {
    let mut group = group(with_delay(Strategy::Pinned));
    group.join(1, 2).expect("room");
    group.push(message(0, 7));
    group.push(message(1, 7));
    assert_eq!(delivered(&mut group, 0), [(1, 0)]);
    group.nack(1, id(0), NackAction::Retry, "", seconds(0));

    group.discard(Origin::Source(0));
    assert_eq!(delivered(&mut group, 0), [(1, 1)]);
    group.ack(1, id(1));
    assert_eq!(delivered(&mut group, 100), []);
    assert_eq!(group.finished_to(), Some(1));
}

#[test]
fn a_parked_message_has_the_reason_of_its_last_failure() {
    let mut group = group(Settings {
        max_retries: 0,
        ..Settings::default()
    });
    group.join(1, 2).expect("room");
    group.push(message(0, 0));
    group.push(message(1, 1));
    delivered(&mut group, 0);

    let nacked = group.nack(1, id(0), NackAction::Retry, "no mail server", seconds(0));
    let reason = nacked.expect("parked").reason;
    assert_eq!(reason, "Reached retry count of 0\nno mail server");
    let timed_out = group.expire(seconds(30));
    assert!(timed_out[0].reason.ends_with(retry::TIMED_OUT));
}

#[test]
fn a_long_reason_is_cut_off() {
    let reason = "€".repeat(REASON_BYTES_MAX);
    for action in [NackAction::Retry, NackAction::Park] {
        let mut group = group(Settings {
            max_retries: 0,
            ..Settings::default()
        });
        group.join(1, 1).expect("room");
        group.push(message(0, 0));
        delivered(&mut group, 0);

        let park = group.nack(1, id(0), action, &reason, seconds(0));
        let stored = park.expect("parked").reason;
        assert_eq!(
            stored.matches('€').count(),
            REASON_BYTES_MAX / '€'.len_utf8()
        );
    }
}

#[test]
fn stop_is_done() {
    let mut group = group(with(Strategy::RoundRobin));
    group.join(1, 3).expect("room");
    (0..2).for_each(|at| group.push(message(at, at)));
    delivered(&mut group, 0);
    assert_eq!(group.nack(1, id(0), NackAction::Stop, "", seconds(0)), None);
    group.ack(1, id(1));
    assert_eq!(group.last_checkpoint(), Some(1));
}

#[derive(Clone, Debug)]
enum Step {
    Push {
        key: u64,
    },
    Join {
        slots: usize,
    },
    Leave {
        which: usize,
    },
    Answer {
        which: usize,
        action: Option<NackAction>,
    },
    Parked,
    Wait {
        seconds: u64,
    },
}

fn step() -> impl proptest::strategy::Strategy<Value = Step> {
    prop_oneof![
        8 => (0..6u64).prop_map(|key| Step::Push { key }),
        2 => (1..4usize).prop_map(|slots| Step::Join { slots }),
        1 => any::<usize>().prop_map(|which| Step::Leave { which }),
        8 => (any::<usize>(), prop_oneof![
            6 => Just(None),
            2 => Just(Some(NackAction::Retry)),
            1 => Just(Some(NackAction::Park)),
            1 => Just(Some(NackAction::Skip)),
        ]).prop_map(|(which, action)| Step::Answer { which, action }),
        3 => Just(Step::Parked),
        1 => (0..40u64).prop_map(|seconds| Step::Wait { seconds }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn nothing_is_forgotten_and_no_key_overtakes_itself(
        strategy in 0..4usize,
        retry_delay in prop::sample::select(vec![RetryDelay::NONE, RetryDelay::RECOMMENDED]),
        steps in proptest::collection::vec(step(), 1..200),
    ) {
        let strategy = Strategy::ALL[strategy];
        let mut group = group(Settings { retry_delay, ..with(strategy) });
        let (mut now, mut next, mut consumers) = (0, 0, 0);
        // What must still be somewhere: by place, its key.
        let mut open: BTreeMap<u64, u64> = BTreeMap::new();
        let mut members: BTreeMap<ConsumerId, usize> = BTreeMap::new();
        let mut flying: BTreeMap<u64, ConsumerId> = BTreeMap::new();
        let mut parking: Vec<Origin> = Vec::new();
        for step in steps {
            match step {
                Step::Push { key } if group.room() > 0 => {
                    group.push(message(next, key));
                    open.insert(next, key);
                    next += 1;
                }
                Step::Push { .. } => {}
                Step::Join { slots } => {
                    consumers += 1;
                    group.join(consumers, slots).expect("no limit");
                    members.insert(consumers, slots);
                }
                Step::Leave { which } => {
                    if let Some(gone) = members.keys().nth(which % members.len().max(1)).copied() {
                        group.leave(gone);
                        members.remove(&gone);
                        flying.retain(|_, consumer| *consumer != gone);
                    }
                }
                Step::Answer { which, action } => {
                    let Some((at, consumer)) = flying.iter().nth(which % flying.len().max(1)).map(|(at, c)| (*at, *c))
                    else { continue };
                    flying.remove(&at);
                    match action {
                        None => group.ack(consumer, id(at)),
                        Some(action) => parking.extend(group.nack(consumer, id(at), action, "", seconds(now)).map(|park| park.message.place)),
                    }
                    if matches!(action, None | Some(NackAction::Skip)) {
                        open.remove(&at);
                    }
                }
                Step::Parked => {
                    if let Some(place) = parking.pop() {
                        group.parked(place);
                        let Origin::Source(at) = place else { unreachable!() };
                        open.remove(&at);
                    }
                }
                Step::Wait { seconds: waited } => {
                    now += waited;
                    parking.extend(group.expire(seconds(now)).into_iter().map(|park| park.message.place));
                    flying.retain(|at, _| group.in_flight.contains_key(&Origin::Source(*at)));
                }
            }
            for delivery in group.deliver(seconds(now)) {
                let Origin::Source(at) = delivery.message.place else { unreachable!() };
                prop_assert!(open.contains_key(&at), "{at} is done and delivered again");
                prop_assert!(flying.insert(at, delivery.consumer).is_none(), "{at} is in flight twice");
                if strategy.is_pinned() {
                    let earlier = open.iter().find(|(other, key)| **other < at && **key == delivery.message.key);
                    prop_assert!(earlier.is_none(), "{at} overtook {earlier:?}");
                }
            }
            for (consumer, slots) in &members {
                let used = flying.values().filter(|other| *other == consumer).count();
                prop_assert!(used <= *slots);
            }
            let lowest = open.keys().next().copied().unwrap_or(next);
            let safe = group.finished_to();
            prop_assert_eq!(safe, lowest.checked_sub(1), "the checkpoint is right below what is open");
            // Nothing waits while a consumer could have it.
            if !strategy.is_pinned() && members.iter().any(|(consumer, slots)| flying.values().filter(|other| *other == consumer).count() < *slots) {
                prop_assert_eq!(group.waiting.len(), 0);
            }
        }
        // The next leader delivers what is not done, each message once, and nothing else.
        if let Some(at) = group.finished_to() {
            let mut next_leader = Group::resumed(with(strategy), at, &group.done_above(at), seconds(now));
            next_leader.join(1, 1_000).expect("no limit");
            // Their keys do not matter here: none waits for another.
            (at + 1..next).for_each(|at| next_leader.push(message(at, at)));
            let again: Vec<u64> = delivered(&mut next_leader, now).into_iter().map(|(_, at)| at).collect();
            prop_assert_eq!(again, open.keys().copied().collect::<Vec<_>>());
        }
        // Whatever happened, a consumer that acks everything gets to the end.
        for place in parking {
            group.parked(place);
            let Origin::Source(at) = place else { unreachable!() };
            open.remove(&at);
        }
        members.keys().for_each(|gone| group.leave(*gone));
        group.join(consumers + 1, 2).expect("no limit");
        now += retry_delay.after(u32::MAX).as_secs();
        while let [first, ..] = group.deliver(seconds(now))[..] {
            for at in [first.message.place].into_iter().chain(group.in_flight.keys().copied().collect::<Vec<_>>()) {
                let Origin::Source(at) = at else { unreachable!() };
                group.ack(consumers + 1, id(at));
                open.remove(&at);
            }
        }
        prop_assert!(open.is_empty(), "{open:?} is never delivered");
        prop_assert_eq!(group.take_left().len() as u64, next, "all have left, each once");
    }
}

#[test]
fn a_withheld_message_holds_the_checkpoint_but_not_the_messages_after_it() {
    let mut group = group(with(Strategy::Pinned));
    group.join(1, 5).expect("room");
    (10..13).for_each(|at| group.push(message(at, at)));
    let permitted = group.deliver_permitted(seconds(0), |_, place| place != Origin::Source(11));
    assert_eq!(
        permitted
            .iter()
            .map(|delivery| delivery.message.id)
            .collect::<Vec<_>>(),
        [id(10), id(12)]
    );
    group.ack(1, id(10));
    group.ack(1, id(12));
    group.ack(1, id(11));
    assert!(group.expire(seconds(1_000)).is_empty());
    assert_eq!((group.withheld(), group.finished_to()), (1, Some(10)));
    assert!(group.room() > group.settings().history_buffer);

    group.offer_again();
    assert_eq!(delivered(&mut group, 0), [(1, 11)]);
    assert_eq!(
        group.nack(1, id(11), NackAction::Withhold, "", seconds(0)),
        None
    );
    assert_eq!(group.sizes(), (1, 0, 0), "it waits, and was not retried");
}

proptest! {
    /// Consumer 0 may receive everything, but has one slot and joins at any time. The others come
    /// and go.
    #[test]
    fn missing_permissions_neither_lose_nor_reorder_messages(
        strategy in prop::sample::select(vec![Strategy::RoundRobin, Strategy::DispatchToSingle, Strategy::Pinned]),
        messages in prop::collection::vec((0..4_u64, any::<[bool; 3]>()), 1..40),
        changes in prop::collection::vec(0..4_u64, 0..20),
    ) {
        let mut group = group(with(strategy));
        for (at, (key, _)) in (0..).zip(&messages) {
            group.push(message(at, *key));
        }
        let may_receive = |consumer: ConsumerId, place: Origin| {
            let Origin::Source(at) = place else { unreachable!("nothing is replayed") };
            consumer == 0 || messages[at as usize].1[consumer as usize - 1]
        };
        let mut acked: Vec<Message> = Vec::new();
        for round in 0..changes.len() + messages.len() {
            let consumer = changes.get(round).copied().unwrap_or(0);
            if group.slots(consumer).is_none() {
                group.join(consumer, 1 + consumer as usize).expect("room");
            } else if consumer != 0 {
                group.leave(consumer);
            }
            for Delivery { consumer, message } in group.deliver_permitted(seconds(0), may_receive) {
                prop_assert!(may_receive(consumer, message.place) && message.retries == 0);
                let overtaken = acked.iter().any(|earlier| earlier.key == message.key && earlier.place > message.place);
                prop_assert!(!(strategy.is_pinned() && overtaken));
                group.ack(consumer, message.id);
                acked.push(message);
            }
        }
        prop_assert_eq!(acked.len(), messages.len());
        prop_assert_eq!(group.finished_to(), Some(messages.len() as u64 - 1));
    }
}
