//! Each event is in a model once, whatever happens to its projectors.

use annals_es::read_model::{InMemory, ModelError, Projector, ReadModel, Target};
use annals_es::{Appended, Recorded, StoreError, Subscription};

use super::*;

/// All amounts, in their order. It fails at 13, after it has changed the list.
struct Amounts;

impl ReadModel<Yielding> for Amounts {
    const NAME: &'static str = "amounts";
    const VERSION: u32 = 1;
    type Event = Event;

    async fn reset(&self, amounts: &mut Vec<i64>) -> Outcome {
        InMemory::clear(amounts)
    }

    async fn apply(
        &self,
        amounts: &mut Vec<i64>,
        Event::Booked { cents }: Event,
        _: &Recorded,
    ) -> Outcome {
        amounts.push(cents);
        steps(1).await;
        assert!(cents != 13, "unlucky");
        Ok(())
    }
}

/// Lets other tasks run around each commit.
#[derive(Clone, Default)]
struct Yielding(InMemory<Vec<i64>>);

impl Target for Yielding {
    type Tx = Vec<i64>;

    async fn checkpoint(&self, model: &str) -> Result<Option<Position>, ModelError> {
        self.0.checkpoint(model).await
    }

    async fn begin(&self, model: &str) -> Result<(Vec<i64>, Option<Position>), ModelError> {
        steps(1).await;
        self.0.begin(model).await
    }

    async fn commit(
        &self,
        tx: Vec<i64>,
        model: &str,
        from: Option<Position>,
        to: Position,
    ) -> Outcome {
        steps(1).await;
        self.0.commit(tx, model, from, to).await?;
        steps(1).await;
        Ok(())
    }
}

/// Books amounts. Returns the position of an event of another type after them.
async fn book(store: &Memory, amounts: impl IntoIterator<Item = i64>) -> Position {
    for cents in amounts {
        accounts(store).execute("1", &cents).await.expect("booked");
    }
    append(store, "other-1", "Other", "{}").await
}

#[tokio::test(start_paused = true)]
async fn t3_a_projector_may_crash_anywhere() -> Outcome {
    for count in 0.. {
        let store = Memory::default();
        let target = Yielding::default();
        let first = book(&store, 1..=4).await;
        let crashing = Projector::spawn(store.clone(), target.clone(), Amounts);
        steps(count).await;
        let has_ended = crashing.status().position == Some(first);
        drop(crashing);
        let last = book(&store, [5]).await;
        Projector::spawn(store, target.clone(), Amounts)
            .wait_for(last, MINUTE)
            .await?;
        assert_eq!(
            *target.0.get().await,
            [1, 2, 3, 4, 5],
            "after {count} steps"
        );
        if has_ended {
            assert!(
                count >= 10,
                "it was cut off at each event, and around both commits"
            );
            break;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_projector_resumes_from_the_checkpoint_of_another() -> Outcome {
    let store = Memory::default();
    let target = Yielding::default();
    let [a, b] = [(); 2].map(|()| Projector::spawn(store.clone(), target.clone(), Amounts));
    for cents in 1..=12 {
        let last = book(&store, [cents]).await;
        b.wait_for(last, MINUTE).await?;
        assert_eq!(*target.0.get().await, Vec::from_iter(1..=cents));
        if cents == 8 {
            a.pause().await?;
            a.rebuild().await?;
        }
    }
    // Also one that is paused knows how far the model is.
    a.wait_for(book(&store, []).await, MINUTE).await?;
    Projector::observe(target, "amounts", 1)
        .wait_for(book(&store, []).await, MINUTE)
        .await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn t5_a_model_stops_at_a_poison_event_until_it_is_skipped() -> Outcome {
    let store = Memory::default();
    let target = Yielding::default();
    let last = book(&store, 1..=20).await;
    let projector = Projector::spawn(store.clone(), target.clone(), Amounts);
    let behind = projector
        .wait_for(last, 2 * MINUTE)
        .await
        .expect_err("it stands");
    let told = "amounts.v1 is at position 12, failing: Booked of account-1 at position 13: panicked: unlucky";
    assert_eq!(behind.status.to_string(), told);
    assert_eq!(*target.0.get().await, Vec::from_iter(1..=12));
    assert!(
        projector.skip(Position::new(14)).await.is_err(),
        "only the event that fails"
    );
    projector.skip(Position::new(13)).await?;
    assert_eq!(store.read("skipped-amounts.v1", 0, 9).await?.len(), 1);
    for _ in 0..2 {
        projector.wait_for(last, MINUTE).await?;
        assert_eq!(
            *target.0.get().await,
            Vec::from_iter((1..=12).chain(14..=20))
        );
        assert_eq!(projector.status().failure, None);
        projector.rebuild().await?;
    }
    Ok(())
}

/// A store whose log id is unavailable until a point in time, as during a failover.
#[derive(Clone)]
struct FailingOver(Memory, tokio::time::Instant);

impl Store for FailingOver {
    async fn log_id(&self) -> Result<Option<String>, StoreError> {
        if tokio::time::Instant::now() < self.1 {
            return Err(StoreError::Unavailable("no leader".into()));
        }
        self.0.log_id().await
    }

    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        self.0.append(parts).await
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        self.0.read(stream, from, max).await
    }

    async fn last(&self, stream: &str) -> Result<Option<Recorded>, StoreError> {
        self.0.last(stream).await
    }

    fn follow(&self, after: Position, types: &[&str]) -> Subscription {
        self.0.follow(after, types)
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_waits_for_a_failover() -> Outcome {
    let available_at = tokio::time::Instant::now() + Duration::from_secs(5);
    let store = FailingOver(Memory::default(), available_at);
    let projector = Projector::spawn(store, Yielding::default(), Amounts);
    projector.rebuild().await
}
