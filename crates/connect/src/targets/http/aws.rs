//! Amazon SQS and SNS. Requests are signed with the credentials of the worker.
//!
//! Both services report most errors with the status 400, also a missing queue. So only the error code decides.

use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::HeaderValue;
use reqwest::{Client, RequestBuilder, Url};
use serde_json::{Map, json};

use super::{HttpFailure, Reply, group_id};
use crate::access::ConnectorAccess;
use crate::definition::Arn;
use crate::fault::{ConnectorFault, RejectionReason, Result, misconfigured};
use crate::mapping::{HEADER_NAMES, Outbound};
use crate::window::Blame;

/// The codes for a message that is too large or has invalid characters, in SQS and in SNS.
const INVALID_MESSAGE: [&str; 5] = [
    "InvalidMessageContents",
    "InvalidParameterValueException",
    "InvalidParameterValue",
    "InvalidParameter",
    "ParameterValueInvalid",
];
const THROTTLED: [&str; 5] = [
    "RequestThrottled",
    "ThrottlingException",
    "Throttling",
    "KmsThrottled",
    "KMSThrottling",
];

/// A queue or a topic.
pub(super) struct AwsQueue<'a> {
    arn: &'a Arn,
    credentials: AwsCredentialProvider,
}

/// Returns the address of a service. Only the worker's environment can change it, as for the tools of AWS.
pub(super) fn endpoint(arn: &Arn) -> Result<Url> {
    let variable = format!("AWS_ENDPOINT_URL_{}", arn.service.to_uppercase());
    let configured = std::env::var(&variable).or_else(|_| std::env::var("AWS_ENDPOINT_URL"));
    let default = || format!("https://{}.{}.{}", arn.service, arn.region, arn.domain);
    let url = Url::parse(&configured.unwrap_or_else(|_| default()));
    url.ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| ConnectorFault::Misconfigured(format!("{variable} is not a valid URL")))
}

impl<'a> AwsQueue<'a> {
    pub(super) fn new(arn: &'a Arn, access: &ConnectorAccess) -> Result<Self> {
        access.check_queue(&arn.text)?;

        // The client of S3 has the usual chain of credentials: keys, a web identity, a task or an instance role.
        let builder = AmazonS3Builder::from_env().with_region(&arn.region);
        let s3 = builder
            .with_bucket_name("unused")
            .build()
            .map_err(misconfigured)?;
        Ok(AwsQueue {
            arn,
            credentials: s3.credentials().clone(),
        })
    }

    /// Builds and signs `SendMessage` or `Publish`.
    pub(super) async fn request(
        &self,
        client: &Client,
        url: &Url,
        outbound: &Outbound,
        deduplication_id: &str,
    ) -> Result<RequestBuilder> {
        let mut text = std::str::from_utf8(&outbound.body).unwrap_or_default();
        if text.is_empty() {
            let reason =
                r#"a message must be text and not empty: set format = "event" to send any event"#;
            return Err(ConnectorFault::Rejected(RejectionReason::plain(reason)));
        }

        // AWS rejects these two characters, which a stream's name can bring into the notice of an erasure.
        let escaped;
        if outbound.content_type.ends_with("json") && text.contains(['\u{fffe}', '\u{ffff}']) {
            escaped = text
                .replace('\u{fffe}', "\\ufffe")
                .replace('\u{ffff}', "\\uffff");
            text = &escaped;
        }

        // A message has at most ten attributes. These are all of them.
        let id = outbound.delivery_id();
        let mut attributes = Vec::from_iter(outbound.headers(HEADER_NAMES));
        attributes.push(("idempotency-key", &id));
        let mut fields = Vec::new();
        if self.arn.is_fifo() {
            fields.push(("MessageGroupId".to_owned(), group_id(&outbound.key)));
            fields.push((
                "MessageDeduplicationId".to_owned(),
                deduplication_id.to_owned(),
            ));
        }

        let mut request = http::Request::post(url.as_str());
        let body = if self.arn.service == "sqs" {
            request = request
                .header("content-type", "application/x-amz-json-1.0")
                .header("x-amz-target", "AmazonSQS.SendMessage");
            self.send_message(url, text, &attributes, fields)
        } else {
            request = request.header("content-type", "application/x-www-form-urlencoded");
            self.publish(text, &attributes, fields)
        };
        let body = Bytes::from(body);
        let mut request = request.body(body.clone().into()).map_err(misconfigured)?;
        self.sign(&mut request).await?;
        Ok(client
            .post(url.clone())
            .headers(request.into_parts().0.headers)
            .body(body))
    }

    fn send_message(
        &self,
        url: &Url,
        text: &str,
        attributes: &[(&str, &str)],
        fields: Vec<(String, String)>,
    ) -> String {
        let Arn { account, name, .. } = self.arn;
        let mut typed = Map::new();
        for (name, value) in attributes {
            typed.insert(
                (*name).to_owned(),
                json!({ "DataType": "String", "StringValue": value }),
            );
        }
        let mut message = json!({
            "QueueUrl": format!("{}/{account}/{name}", url.origin().ascii_serialization()),
            "MessageBody": text,
            "MessageAttributes": typed,
        });
        for (name, value) in fields {
            message[name] = value.into();
        }
        message.to_string()
    }

    fn publish(
        &self,
        text: &str,
        attributes: &[(&str, &str)],
        mut fields: Vec<(String, String)>,
    ) -> String {
        fields.push(("TopicArn".to_owned(), self.arn.text.clone()));
        fields.push(("Message".to_owned(), text.to_owned()));
        for (number, (name, value)) in (1..).zip(attributes) {
            let entry = format!("MessageAttributes.entry.{number}");
            fields.push((format!("{entry}.Name"), (*name).to_owned()));
            fields.push((format!("{entry}.Value.DataType"), "String".to_owned()));
            fields.push((format!("{entry}.Value.StringValue"), (*value).to_owned()));
        }

        let mut form = "Action=Publish&Version=2010-03-31".to_owned();
        for (name, value) in fields {
            form.extend(["&", &name, "="]);
            form.extend(utf8_percent_encode(&value, NON_ALPHANUMERIC));
        }
        form
    }

    async fn sign(&self, request: &mut object_store::client::HttpRequest) -> Result<()> {
        // The library's error may quote the response of a service that issues credentials.
        let credential = self.credentials.get_credential().await.map_err(|_| {
            let advice = "the worker has no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give it a role";
            ConnectorFault::Misconfigured(advice.into())
        })?;

        // The library would panic, for example at the line break that ends the file of a Kubernetes Secret.
        let mut sent_values = credential.token.iter().chain([&credential.key_id]);
        if sent_values.any(|value| HeaderValue::from_str(value).is_err()) {
            let reason = "the AWS credentials of the worker contain a control character";
            return Err(ConnectorFault::Misconfigured(reason.into()));
        }
        let authorizer = AwsAuthorizer::new(&credential, self.arn.service, &self.arn.region);
        authorizer
            .try_authorize(request, None)
            .map_err(misconfigured)
    }
}

/// Classifies a response whose status is not 2xx. `reason` returns the reason for an error code.
pub(super) fn failure(reply: &Reply, reason: impl Fn(&str) -> RejectionReason) -> HttpFailure {
    let code = error_code(&reply.body).unwrap_or_default();
    let is_of_event = INVALID_MESSAGE.contains(&code.as_str()) || reply.status == 413;
    let blame = if is_of_event {
        Blame::Event
    } else {
        Blame::Receiver
    };

    let mut failure = HttpFailure::with_blame(blame, reply, reason(&code));
    if THROTTLED.contains(&code.as_str()) {
        failure.fault = ConnectorFault::Unreachable(failure.reason.to_string());
    }
    failure
}

/// Returns the code of an error in the JSON of SQS, or in the XML of SNS.
fn error_code(body: &str) -> Option<String> {
    if let Some(qualified) = annals_json::field::<String>(body.as_bytes(), "__type") {
        return qualified.rsplit('#').next().map(str::to_owned);
    }
    let (_, rest) = body.split_once("<Code>")?;
    let (code, _) = rest.split_once("</Code>")?;
    Some(code.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::targets::http::tests::reply;

    #[test]
    fn only_the_code_of_an_invalid_message_blames_the_event() {
        for (body, blame) in [
            (
                r#"{"__type":"com.amazonaws.sqs#QueueDoesNotExist"}"#,
                Blame::Receiver,
            ),
            (
                r#"{"__type":"com.amazonaws.sqs#RequestThrottled"}"#,
                Blame::Receiver,
            ),
            (
                r#"{"__type":"com.amazonaws.sqs#InvalidMessageContents"}"#,
                Blame::Event,
            ),
            (
                r#"{"__type":"com.amazon.coral.service#InvalidParameterValueException"}"#,
                Blame::Event,
            ),
            ("<Error><Code>KMSDisabled</Code></Error>", Blame::Receiver),
            ("<Error><Code>InvalidParameter</Code></Error>", Blame::Event),
            ("<html>from a proxy</html>", Blame::Receiver),
        ] {
            let failure = failure(&reply(400, body), |code| RejectionReason::plain(code));
            assert_eq!(failure.blame, blame, "{body}");
        }
    }
}
