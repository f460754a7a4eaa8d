//! Connects the console to its node. Neither crate depends on the other.

use std::net::SocketAddr;
use std::sync::Arc;

use annals_client::Client;
use annals_client::sql::Endpoint;
use annals_console::{
    BrowserSession, Channel, Console, ConsoleOptions, HeaderMap, HealthIssue, OptionValue,
    ServingNode, SignInCallback, SignInError, SignInProvider, SignInRedirect,
};
use annals_server::web::{self, MakeSite};
use annals_server::{Config, Context};
use figment::Figment;
use futures::future::BoxFuture;

use crate::commands::{config, doctor};
use crate::{codes, layers};

struct LocalNode(Arc<Context>);

/// Returns the console and the HTTP API for a node with this configuration.
pub(crate) fn site(figment: Figment) -> MakeSite {
    Box::new(move |context| {
        let node = Box::new(LocalNode(context.clone()));
        let console = Console::start(
            node,
            options(&context.config, &figment),
            context.stopping.clone(),
        );
        Arc::new(move |request, peer, channel| console.clone().handle(request, peer, channel))
    })
}

fn options(config: &Config, figment: &Figment) -> ConsoleOptions {
    let configuration = Config::OPTIONS.iter().map(|option| OptionValue {
        name: option.name,
        value: config::value(figment, option.name),
        origin: layers::origin(figment, option.name),
        doc: option.doc,
    });
    ConsoleOptions {
        pages: config.console_enabled,
        api: config.http_api_enabled,
        read_only: config.console_read_only,
        name: config.console_name.clone(),
        colour: format!("{:?}", config.console_colour).to_lowercase(),
        has_accounts: config.asks_who(),
        has_tls: config.has_tls(),
        address: config.own_address(),
        sql: config.sql_address.clone().map(|address| Endpoint {
            address,
            ca_file: config.sql_ca_file.clone().or_else(|| config.tls_ca.clone()),
            requires_tls: config.has_tls(),
        }),
        configuration: configuration.collect(),
        content_omitted: web::CONTENT_OMITTED,
        limits: include_str!("../../../docs/reference/limits.md").to_owned(),
        explanations: codes::PAGES,
    }
}

fn sign_in_error(error: web::SignInError) -> SignInError {
    match error {
        web::SignInError::UnknownProvider => SignInError::UnknownProvider,
        web::SignInError::UnknownAttempt => SignInError::UnknownAttempt,
        web::SignInError::Rejected => SignInError::Rejected,
        web::SignInError::ProviderUnavailable => SignInError::ProviderUnavailable,
        web::SignInError::Cluster(failure) => SignInError::Cluster(failure.message()),
    }
}

impl ServingNode for LocalNode {
    fn metrics(&self) -> String {
        String::from_utf8(self.0.metrics.render()).unwrap_or_default()
    }

    fn member_channel(&self, address: &str) -> Option<Channel> {
        web::member(&self.0, address)
    }

    fn start_session(
        &self,
        headers: HeaderMap,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Result<String, SignInError>> {
        Box::pin(async move {
            let started = web::start_session(&self.0, headers, peer).await;
            started.map_err(sign_in_error)
        })
    }

    fn sign_in_providers(&self) -> Vec<SignInProvider> {
        let providers = web::sign_in_providers(&self.0).into_iter();
        providers
            .map(|(name, redirect_url)| SignInProvider { name, redirect_url })
            .collect()
    }

    fn start_sign_in<'a>(
        &'a self,
        provider: &'a str,
    ) -> BoxFuture<'a, Result<SignInRedirect, SignInError>> {
        Box::pin(async move {
            let started = web::start_sign_in(&self.0, provider).await;
            let redirect = started.map_err(sign_in_error)?;
            Ok(SignInRedirect {
                url: redirect.url,
                secret: redirect.secret,
            })
        })
    }

    fn finish_sign_in<'a>(
        &'a self,
        callback: SignInCallback<'a>,
        peer: SocketAddr,
    ) -> BoxFuture<'a, Result<String, SignInError>> {
        let callback = web::Callback {
            provider: callback.provider,
            secret: callback.secret,
            state: callback.state,
            code: callback.code,
            issuer: callback.issuer,
            error: callback.error,
        };
        Box::pin(async move {
            let finished = web::finish_sign_in(&self.0, &callback, peer).await;
            finished.map_err(sign_in_error)
        })
    }

    fn resume_session<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Option<BrowserSession>> {
        Box::pin(async move {
            let (login, authorization) = web::resume_session(&self.0, token).await?;
            Some(BrowserSession {
                login,
                authorization,
            })
        })
    }

    fn end_session<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(web::end_session(&self.0, token))
    }

    fn session_ticket(&self, authorization: &str) -> Option<(String, String)> {
        web::session_ticket(&self.0, authorization)
    }

    fn quota_name(&self, authorization: &[u8]) -> Option<String> {
        web::quota_name(&self.0, authorization)
    }

    fn audit(
        &self,
        headers: HeaderMap,
        peer: SocketAddr,
        act: String,
        on: String,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move { web::audit(&self.0, headers, peer, &act, &on).await })
    }

    fn health_issues(
        &self,
        client: Client,
        is_operator: bool,
        is_admin: bool,
    ) -> BoxFuture<'_, Vec<HealthIssue>> {
        let member = |address: &str| {
            Some(Client::on_channel(
                self.member_channel(address)?,
                Default::default(),
            ))
        };
        Box::pin(doctor::health_issues(client, is_operator, is_admin, member))
    }
}
