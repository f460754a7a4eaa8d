"use strict";
// An OpenID provider for tests: npm's `oidc-provider` over HTTPS. identity_servers.py starts it.
//
//   node server.js SETTINGS.json
//
// Access tokens are JWTs with the claim `groups`. The sign-in form is that of the library, which
// accepts any name and password. All state is in memory, except for the signing key.

const crypto = require("node:crypto");
const fs = require("node:fs");
const https = require("node:https");
const { pathToFileURL } = require("node:url");

const DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code";
const RESOURCE = "urn:annals";
const HOUR = 3600;

const settings = JSON.parse(fs.readFileSync(process.argv[2], "utf8"));

function clients() {
  const services = Object.keys(settings.services).map((name) => ({
    client_id: name,
    client_secret: settings.clientSecret,
    grant_types: ["client_credentials"],
    response_types: [],
  }));
  const cli = {
    client_id: settings.cliClient,
    token_endpoint_auth_method: "none",
    grant_types: [DEVICE_GRANT, "refresh_token"],
    response_types: [],
  };
  const console = {
    client_id: settings.consoleClient,
    client_secret: settings.clientSecret,
    grant_types: ["authorization_code"],
    redirect_uris: settings.redirectUrls,
  };
  return [...services, cli, ...(settings.redirectUrls.length > 0 ? [console] : [])];
}

/** The lifetime of an access token in seconds. A token request may choose it with the parameter `lifetime`. */
function lifetime(context) {
  return Number(context.oidc.body?.lifetime ?? settings.lifetime);
}

function configuration() {
  const signingKey = crypto.createPrivateKey(fs.readFileSync(settings.signingKeyFile));
  const groupsOfUser = (name) => settings.users[name] ?? [];
  return {
    clients: clients(),
    jwks: { keys: [{ ...signingKey.export({ format: "jwk" }), alg: "RS256", use: "sig" }] },
    cookies: { keys: [crypto.randomUUID()] },
    pkce: { required: () => true },
    features: {
      clientCredentials: { enabled: true },
      deviceFlow: { enabled: true },
      revocation: { enabled: true },
      resourceIndicators: {
        enabled: true,
        defaultResource: () => RESOURCE,
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: "", audience: settings.audience, accessTokenFormat: "jwt" }),
      },
    },
    claims: { openid: ["sub", "groups"] },
    conformIdTokenClaims: false,
    findAccount: (_, name) => ({ accountId: name, claims: () => ({ sub: name, groups: groupsOfUser(name) }) }),
    extraTokenClaims: (_, token) => ({
      groups: token.accountId ? groupsOfUser(token.accountId) : settings.services[token.clientId],
    }),
    ttl: {
      AccessToken: lifetime,
      ClientCredentials: lifetime,
      DeviceCode: HOUR,
      Grant: HOUR,
      IdToken: HOUR,
      Interaction: HOUR,
      RefreshToken: HOUR,
      Session: HOUR,
    },
  };
}

async function main() {
  // The library is an ES module, and `import` ignores NODE_PATH.
  const { Provider } = await import(pathToFileURL(require.resolve("oidc-provider")));
  const provider = new Provider(settings.issuer, configuration());
  provider.on("server_error", (_, error) => console.error(error));
  provider.on("grant.error", (_, error) => console.error(error.error, error.error_description, error.error_detail));

  const tls = { cert: fs.readFileSync(settings.certificateFile), key: fs.readFileSync(settings.keyFile) };
  const { hostname, port } = new URL(settings.issuer);
  https.createServer(tls, provider.callback()).listen(Number(port), hostname);
}

main();
