//! Conflicts, retries, crashes and snapshots of a repository.

use std::sync::atomic::{AtomicU32, Ordering};

use annals_es::testing::FailPoint;
use annals_es::{Envelope, Error, SavedState, StoreError};

use super::*;

#[tokio::test]
async fn a_snapshot_of_an_incomplete_state_is_used_only_on_request() -> Outcome {
    let store = Memory::default();
    accounts(&store).execute("1", &5).await?;
    let saved = SavedState {
        through: 0,
        state: r#"{"state":5,"position":1,"commands":[],"incomplete":true}"#.into(),
    };
    store
        .save_snapshot("account-1", "account.v1", saved)
        .await?;

    let strict = accounts(&store).snapshots(100);
    let result = strict.execute("1", &1).await;
    assert!(matches!(result, Err(Error::Incomplete(_))), "{result:?}");
    let lenient = strict.allow_incomplete();
    assert!(lenient.load("1").await?.is_incomplete);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_loser_of_a_conflict_decides_again() -> Outcome {
    let store = yielding();
    let [a, b] = [(); 2].map(|()| accounts(&store));
    a.execute("1", &800).await?;
    let (first, second) = tokio::join!(biased; a.execute("1", &-500), b.execute("1", &-600));
    assert_eq!(first?.state, Account(300));
    assert!(
        matches!(second, Err(Error::Rejected("overdrawn"))),
        "{second:?}"
    );
    assert_eq!(b.load("1").await?.state, Account(300));
    let stale = a
        .execute_with(
            "1",
            &1,
            &Envelope {
                if_revision: Some(0),
                ..Envelope::default()
            },
        )
        .await;
    assert!(matches!(stale, Err(Error::Stale)), "{stale:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_command_gives_up_on_endless_conflicts_and_on_a_store_that_is_gone() {
    let contended = FailPoints::new(Memory::default(), |_| {
        Err(StoreError::Conflict("account-1".into()))
    });
    assert!(matches!(
        accounts(&contended).execute("1", &1).await,
        Err(Error::Busy)
    ));
    let gone = FailPoints::new(Memory::default(), |_| {
        Err(StoreError::Unavailable("gone".into()))
    });
    assert!(matches!(
        accounts(&gone).execute("1", &1).await,
        Err(Error::Store(StoreError::Unavailable(_)))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_command_whose_responses_are_lost_is_written_once() -> Outcome {
    let answers = AtomicU32::new(0);
    let store = FailPoints::new(Memory::default(), move |point| match point {
        FailPoint::AfterAppend if answers.fetch_add(1, Ordering::Relaxed) < 3 => {
            Err(StoreError::Unavailable("lost".into()))
        }
        _ => Ok(()),
    });
    assert_eq!(accounts(&store).execute("1", &5).await?.revision, Some(0));
    assert_eq!(accounts(&store).load("1").await?.state, Account(5));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t3_a_command_is_carried_out_once_wherever_it_crashes() -> Outcome {
    for count in 0.. {
        let accounts = accounts(&yielding()).snapshots(0);
        let id = Uuid::new_v4();
        accounts.execute("1", &500).await?;
        let has_ended = tokio::select! {
            _ = accounts.execute_once("1", id, &-400) => true,
            () = steps(count) => false,
        };
        // A second decision would reject.
        let again = accounts.execute_once("1", id, &-400).await?;
        assert_eq!(
            (again.state, again.revision),
            (Account(100), Some(1)),
            "after {count} steps"
        );
        if has_ended {
            assert!(
                count >= 4,
                "it was cut off before and after the read and the append"
            );
            break;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_remembers_the_latest_commands() -> Outcome {
    let accounts = accounts(&Memory::default()).snapshots(0);
    let id = Uuid::new_v4();
    let first = accounts.execute_once("1", id, &1).await?;
    for _ in 0..255 {
        accounts.execute_once("1", Uuid::new_v4(), &1).await?;
    }
    settle().await;
    assert_eq!(accounts.load("1").await?.replayed, 0);
    let again = accounts.execute_once("1", id, &1).await?;
    assert_eq!(
        (again.state, again.position, again.event_id),
        (Account(256), first.position, first.event_id)
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t6_snapshots_of_another_version_or_form_are_not_read() -> Outcome {
    let store = Memory::default();
    // More than two pages.
    for _ in 0..4_000 {
        append(&store, "account-1", "Booked", r#"{"cents":1}"#).await;
    }
    let old = accounts(&store).snapshots(10);
    let new = Repository::<Account<2>, _>::new(store.clone()).snapshots(10);
    old.execute("1", &1).await?;
    settle().await;
    assert_eq!(
        (old.load("1").await?.replayed, new.load("1").await?.replayed),
        (0, 4_001)
    );
    new.execute("1", &1).await?;
    settle().await;
    assert_eq!(
        (old.load("1").await?.replayed, new.load("1").await?.replayed),
        (1, 0)
    );
    store
        .save_snapshot(
            "account-1",
            "account.v1",
            SavedState {
                through: 4_001,
                state: "{}".into(),
            },
        )
        .await?;
    let loaded = old.load("1").await?;
    assert_eq!((loaded.state, loaded.replayed), (Account(4_002), 4_002));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_entities_change_together_once_or_not_at_all() -> Outcome {
    for head_start in 0..12 {
        let store = yielding();
        accounts(&store).execute("from", &500).await?;
        let transfer = |to, id| {
            let accounts = accounts(&store);
            let envelope = Envelope::once(Uuid::from_u128(id));
            tokio::spawn(async move {
                accounts
                    .execute_both(to, &400, (&accounts, "from", &-400), &envelope)
                    .await
            })
        };
        let first = transfer("a", 1);
        steps(head_start).await;
        let twin = transfer("a", 1);
        let rival = transfer("b", 2);
        let [first, twin, rival] = [first.await?, twin.await?, rival.await?]
            .map(|done| done.map(|done| done.position).ok());
        assert!(
            first == twin && first.is_some() != rival.is_some(),
            "{first:?}, {twin:?}, {rival:?}"
        );
        let balance = async |id| accounts(&store).load(id).await.expect("loaded").state.0;
        assert_eq!(
            (
                balance("from").await,
                balance("a").await + balance("b").await
            ),
            (100, 400)
        );
    }
    Ok(())
}
