//! Commands whose state comes from a query, across nodes and erasures.

use annals_es::client::erasures::{Request, Subject};
use annals_es::{
    Annals, Decider, Error, Query, QueryDecider, QueryItem, QueryRepository, Tagged, Uuid,
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::Outcome;

const SEATS: usize = 5;

#[derive(Debug, Serialize, Deserialize)]
enum Event {
    SeatBooked { show: String },
}

impl Tagged for Event {
    fn tags(&self) -> Vec<String> {
        let Event::SeatBooked { show } = self;
        vec![format!("show:{show}")]
    }
}

#[derive(Clone, Debug, Default)]
struct Seats {
    booked: usize,
}

impl Decider for Seats {
    const NAME: &'static str = "seats";
    type Command = String;
    type Event = Event;
    type Rejection = String;

    fn decide(&self, show: &String) -> Result<Vec<Event>, String> {
        if self.booked >= SEATS {
            return Err("sold out".to_owned());
        }
        Ok(vec![Event::SeatBooked { show: show.clone() }])
    }

    fn evolve(&mut self, _: &Event) {
        self.booked += 1;
    }
}

impl QueryDecider for Seats {
    fn query(show: &String) -> Query {
        QueryItem::tag(format!("show:{show}")).into()
    }

    fn stream_of(Event::SeatBooked { show }: &Event) -> String {
        format!("seats-{show}")
    }
}

/// Eight commands compete for five seats. Each is sent to two nodes at the same time.
pub(crate) async fn rivals(leader: &Annals, follower: &Annals) -> Outcome {
    let show = Uuid::new_v4().to_string();
    let book_twice = async |id: Uuid| {
        let first = QueryRepository::<Seats, _>::new(leader.clone());
        let second = QueryRepository::<Seats, _>::new(follower.clone());
        tokio::join!(
            first.execute_once(id, &show),
            second.execute_once(id, &show)
        )
    };
    let mut booked = 0;
    for results in join_all((0..8).map(|_| book_twice(Uuid::new_v4()))).await {
        match results {
            (Ok(first), Ok(second)) => {
                assert_eq!(first.position, second.position);
                assert_eq!(first.events.len() + second.events.len(), 1);
                booked += 1;
            }
            (Err(Error::Rejected(_)), Err(Error::Rejected(_))) => {}
            other => return Err(format!("the twins disagree, or failed: {other:?}").into()),
        }
    }
    assert_eq!(booked, SEATS);
    let seats = QueryRepository::<Seats, _>::new(follower.clone());
    assert_eq!(seats.load(Seats::query(&show)).await?.booked, SEATS);
    Ok(())
}

/// No read returns an erased event, but conditions still see its tags.
pub(crate) async fn erased(store: &Annals) -> Outcome {
    let show = Uuid::new_v4().to_string();
    let seats = QueryRepository::<Seats, _>::new(store.clone());
    let id = Uuid::new_v4();
    let original = seats.execute_once(id, &show).await?;
    let request = Request::new(Subject::stream(format!("seats-{show}")), "a test");
    let admin = Annals::connect(&std::env::var("ADMIN_URL")?)?;
    admin.client().erasures().start(&request).await?;

    let duplicate = seats.execute_once(id, &show).await?;
    assert_eq!(duplicate.position, original.position);
    assert!(duplicate.events.is_empty());
    assert_eq!(duplicate.state.booked, 0);

    let other = seats.execute(&show).await?;
    assert_eq!(other.state.booked, 1, "the erased event blocks nothing");
    Ok(())
}
