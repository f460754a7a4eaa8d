//! Events as enums, and events of other generations.

use std::panic::catch_unwind;

use annals_es::testing::{check_commands, fixtures, given};
use annals_es::{CodecError, Decoder, Error, Upcast, Upcasts};
use serde_json::{Value, json};

use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    #[serde(alias = "Dot")]
    Point,
    #[serde(rename = "Circle.v3")]
    Circle {
        radius: f64,
    },
    Label(String),
    Pair(u8, u8),
}

#[derive(Clone, Debug, Default)]
struct Drawing(Vec<Shape>);

impl Decider for Drawing {
    const NAME: &'static str = "drawing";
    type Command = Vec<Shape>;
    type Event = Shape;
    type Rejection = &'static str;

    fn decide(&self, shapes: &Vec<Shape>) -> Result<Vec<Shape>, &'static str> {
        Ok(shapes.clone())
    }

    fn evolve(&mut self, shape: &Shape) {
        self.0.push(shape.clone());
    }

    fn upcasts() -> Upcasts {
        Upcasts::default().with::<ToRadius>().with::<NameIt>()
    }
}

struct NameIt;

impl Upcast for NameIt {
    const FROM: &'static str = "Circle";
    const TO: &'static str = "Circle.v2";
    type Old = f64;
    type New = Diameter;

    fn up(diameter: f64) -> Diameter {
        Diameter { diameter }
    }
}

#[derive(Serialize, Deserialize)]
struct Diameter {
    diameter: f64,
}

struct ToRadius;

impl Upcast for ToRadius {
    const FROM: &'static str = "Circle.v2";
    const TO: &'static str = "Circle.v3";
    type Old = Diameter;
    type New = Value;

    fn up(old: Diameter) -> Value {
        json!({ "radius": old.diameter / 2.0 })
    }
}

const STORED: [(&str, &str); 4] = [
    ("Point", "{}"),
    ("Circle.v3", r#"{"radius":1.5}"#),
    ("Label", r#""a""#),
    ("Pair", "[1,2]"),
];
const OLD: [(&str, &str); 3] = [
    ("Circle", "2"),
    ("Circle.v2", r#"{"diameter":4}"#),
    ("Dot", r#"{"x":1}"#),
];

#[tokio::test]
async fn the_variant_is_the_type_and_its_fields_are_the_body() -> Outcome {
    let drawings = Repository::<Drawing, _>::new(Memory::default());
    let shapes = vec![
        Shape::Point,
        Shape::Circle { radius: 1.5 },
        Shape::Label("a".into()),
        Shape::Pair(1, 2),
    ];
    let done = drawings.execute("1", &shapes).await?;
    assert_eq!(
        drawings.execute("1", &vec![]).await?.position,
        done.position,
        "nothing to do has a token too"
    );
    let (read, stored): (Vec<_>, Vec<_>) = drawings.history("1").await?.into_iter().unzip();
    assert_eq!(read, shapes);
    for (event, (name, body)) in stored.iter().zip(STORED) {
        assert_eq!((&*event.event_type, &*event.data), (name, body.as_bytes()));
    }
    Ok(())
}

#[tokio::test]
async fn an_event_that_could_not_be_read_again_is_not_written() -> Outcome {
    let drawings = Repository::<Drawing, _>::new(Memory::default());
    let rejected = drawings
        .execute("1", &vec![Shape::Point, Shape::Circle { radius: f64::NAN }])
        .await;
    assert!(
        matches!(rejected, Err(Error::Codec(CodecError::Encode(_)))),
        "{rejected:?}"
    );
    assert_eq!(drawings.load("1").await?.revision, None);
    Ok(())
}

#[tokio::test]
async fn t6_old_events_are_upcast_and_newer_ones_are_an_error() -> Outcome {
    let store = Memory::default();
    let drawings = Repository::<Drawing, _>::new(store.clone());
    for (name, body) in OLD {
        append(&store, "drawing-1", name, body).await;
        assert!(
            Decoder::<Shape>::new(Drawing::upcasts())
                .types()
                .contains(&name),
            "read models ask for {name}"
        );
    }
    assert_eq!(
        Decoder::<Event>::new(Drawing::upcasts()).types(),
        ["Booked"],
        "and for nothing that they cannot read"
    );
    assert_eq!(
        drawings.load("1").await?.state.0,
        [
            Shape::Circle { radius: 1.0 },
            Shape::Circle { radius: 2.0 },
            Shape::Point
        ]
    );
    append(&store, "drawing-1", "Circle.v4", "{}").await;
    let error = drawings
        .execute("1", &vec![Shape::Point])
        .await
        .expect_err("it is not known")
        .to_string();
    assert!(
        error.starts_with("cannot decode Circle.v4, revision 3 of drawing-1"),
        "{error}"
    );
    Ok(())
}

#[test]
#[should_panic(expected = "Diameter must be an enum of events")]
fn events_that_are_not_an_enum_are_rejected_at_the_start() {
    Decoder::<Diameter>::new(Upcasts::default());
}

#[test]
fn fixtures_demand_a_readable_file_of_every_generation() -> Outcome {
    let folder = tempfile::tempdir()?;
    let count = || catch_unwind(|| fixtures::<Drawing>(folder.path()).len()).ok();
    for (name, body) in STORED.into_iter().chain(OLD) {
        assert_eq!(count(), None, "{name} is missing");
        std::fs::write(folder.path().join(format!("{name}.json")), body)?;
    }
    assert_eq!(count(), Some(7));
    std::fs::write(folder.path().join("Square.json"), "{}")?;
    assert_eq!(
        count(),
        None,
        "a type that once was written is no longer read"
    );
    Ok(())
}

#[test]
fn wrong_expectations_fail() {
    assert!(catch_unwind(|| given::<Account>([]).when(1).then([])).is_err());
    assert!(
        catch_unwind(|| given::<Account>([Event::Booked { cents: 1 }])
            .when(-1)
            .then_rejected("overdrawn"))
        .is_err()
    );
    assert!(
        catch_unwind(|| check_commands::<Account>([5, 6, -6], |account| account.0 < 10)).is_err()
    );
}

/// An entity of a log whose categories end at a colon.
#[derive(Clone, Default)]
struct BankAccount;

impl Decider for BankAccount {
    const NAME: &'static str = "bank-account";
    const SEPARATOR: char = ':';
    type Command = i64;
    type Event = Event;
    type Rejection = &'static str;

    fn decide(&self, cents: &i64) -> Result<Vec<Event>, &'static str> {
        Ok(vec![Event::Booked { cents: *cents }])
    }

    fn evolve(&mut self, _: &Event) {}
}

#[tokio::test]
async fn a_decider_names_its_streams_with_its_separator() -> Outcome {
    let store = Memory::default();
    let repository: Repository<BankAccount, _> = Repository::new(store.clone());
    let done = repository.execute("ACC-001", &5).await;
    assert!(done.is_ok());

    let events = store.read("bank-account:ACC-001", 0, 10).await?;
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].entity_of::<BankAccount>(), Some("ACC-001"));
    assert_eq!(events[0].entity_of::<Account>(), None);

    // A name that only starts with that of the decider belongs to another category.
    for (stream, id) in [("account-a-1", Some("a-1")), ("accounts-1", None)] {
        append(&store, stream, "Booked", "{}").await;
        let events = store.read(stream, 0, 1).await?;
        assert_eq!(events[0].entity_of::<Account>(), id);
    }
    Ok(())
}
