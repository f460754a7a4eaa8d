//! The baseline of `tests/connectors/run --bars`: each client library in a bare loop, with the batches, the headers
//! and the data of a connector, but without a log or a checkpoint.
//!
//! `bare KIND ADDRESS NAME BATCHES` prints events per second. `bare receiver ADDRESS` answers all requests with 204.

use std::time::Instant;

use futures::future::try_join_all;

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The allocator of the worker.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const BATCH: usize = 1_000;
const HEADERS: [&str; 8] = [
    "ce-specversion",
    "ce-id",
    "ce-type",
    "ce-source",
    "ce-time",
    "ce-sequence",
    "position",
    "content",
];
const VALUE: &str = "of the average length";

#[tokio::main]
async fn main() -> Outcome {
    #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let words: Vec<String> = std::env::args().skip(1).collect();
    let data: &'static str = format!(r#"{{"n": 1, "s": 1, "text": "{}"}}"#, "x".repeat(220)).leak();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["receiver", address] => {
            let router =
                axum::Router::new().fallback(async |_: bytes::Bytes| http::StatusCode::NO_CONTENT);
            Ok(axum::serve(tokio::net::TcpListener::bind(address).await?, router).await?)
        }
        ["postgres", url, name, batches] => postgres(url, name, data, batches.parse()?).await,
        ["kafka", address, name, batches] => kafka(address, name, data, batches.parse()?).await,
        ["nats", url, name, batches] => nats(url, name, data, batches.parse()?).await,
        ["rabbitmq", url, name, batches] => rabbitmq(url, name, data, batches.parse()?).await,
        ["http", url, _, batches] => post(url, data, batches.parse()?).await,
        _ => Err("usage: bare KIND ADDRESS NAME BATCHES".into()),
    }
}

async fn measure(batches: usize, mut write: impl AsyncFnMut(usize) -> Outcome) -> Outcome {
    write(0).await?;
    let begun = Instant::now();
    for batch in 1..=batches {
        write(batch).await?;
    }
    println!(
        "{:.0}",
        (batches * BATCH) as f64 / begun.elapsed().as_secs_f64()
    );
    Ok(())
}

async fn postgres(url: &str, table: &str, data: &str, batches: usize) -> Outcome {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let insert = format!(
        "insert into {table} select $1 + n, 'stream-1', n, 'Counted', $2, now(), data \
         from unnest($3::text[]::jsonb[]) with ordinality as own (data, n)"
    );
    let insert = client.prepare(&insert).await?;
    measure(batches, async |batch| {
        client
            .execute(
                &insert,
                &[
                    &((batch * BATCH) as i64),
                    &uuid::Uuid::new_v4(),
                    &vec![data; BATCH],
                ],
            )
            .await?;
        Ok(())
    })
    .await
}

async fn kafka(address: &str, topic: &str, data: &'static str, batches: usize) -> Outcome {
    let kafka = krafka::Kafka::builder(address).connect().await?;
    let builder = kafka
        .producer()
        .delivery_timeout(std::time::Duration::from_secs(45));
    let producer = builder
        .batch_size(256 * 1024)
        .build_transactional(topic)
        .await?;
    measure(batches, async |_| {
        producer.begin()?;
        for key in 0..BATCH {
            let record = krafka::Record::new(topic, data).key(key.to_string());
            drop(
                producer
                    .enqueue(
                        HEADERS
                            .iter()
                            .fold(record, |record, name| record.header(*name, VALUE)),
                    )
                    .await?,
            );
        }
        Ok(producer.commit().await?)
    })
    .await
}

async fn nats(url: &str, stream: &str, data: &'static str, batches: usize) -> Outcome {
    let context = async_nats::jetstream::new(async_nats::connect(url).await?);
    measure(batches, async |_| {
        let mut answers = Vec::new();
        for _ in 0..BATCH {
            let mut headers = async_nats::HeaderMap::new();
            HEADERS.iter().for_each(|name| headers.insert(*name, VALUE));
            answers.push(
                context
                    .publish_with_headers(format!("{stream}.Counted"), headers, data.into())
                    .await?
                    .into_future(),
            );
        }
        Ok(try_join_all(answers).await.map(drop)?)
    })
    .await
}

async fn rabbitmq(url: &str, exchange: &str, data: &str, batches: usize) -> Outcome {
    let connection = lapin::Connection::connect(url, Default::default()).await?;
    let channel = connection.create_channel().await?;
    channel.confirm_select(Default::default()).await?;
    measure(batches, async |_| {
        let mut answers = Vec::new();
        for _ in 0..BATCH {
            let mut headers = lapin::types::FieldTable::default();
            HEADERS.iter().for_each(|name| {
                _ = headers.insert(
                    (*name).into(),
                    lapin::types::AMQPValue::LongString(VALUE.into()),
                )
            });
            let properties = lapin::BasicProperties::default()
                .with_delivery_mode(2)
                .with_headers(headers);
            answers.push(
                channel
                    .basic_publish(
                        exchange.into(),
                        "key".into(),
                        Default::default(),
                        data.as_bytes(),
                        properties,
                    )
                    .await?,
            );
        }
        Ok(try_join_all(answers).await.map(drop)?)
    })
    .await
}

async fn post(url: &str, data: &'static str, batches: usize) -> Outcome {
    const IN_FLIGHT: usize = 16;
    let client = reqwest::Client::builder().no_proxy().build()?;
    let lane = async |first| {
        for _ in (first..BATCH).step_by(IN_FLIGHT) {
            HEADERS
                .iter()
                .fold(client.post(url).body(data), |request, name| {
                    request.header(*name, VALUE)
                })
                .send()
                .await?;
        }
        Ok::<_, reqwest::Error>(())
    };
    measure(batches, async |_| {
        Ok(try_join_all((0..IN_FLIGHT).map(&lane)).await.map(drop)?)
    })
    .await
}
