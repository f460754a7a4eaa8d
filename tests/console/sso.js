"use strict";
// Single sign-on in a browser, with npm's oidc-provider. The tests build on each other.
//
// The provider is on 127.0.0.1 and the console on localhost. These are different sites, so the browser
// applies the SameSite rules of the cookies as it does in production.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const readline = require("node:readline");
const { after, before, test } = require("node:test");
const { cells, closeBrowser, inspect, openPage, surprises } = require("./browser");
const { NODES, annals, append, startSql } = require("./support");

const { ANNALS_CLUSTER_DIR, SQL_BINARY } = process.env;
const CONSOLE = NODES[0].replace("127.0.0.1", "localhost");

let page, provider, issuer, sql;

async function startProvider() {
  const flags = ["--only", "oidc", "--redirect-url", `${CONSOLE}/sign-in/corp/callback`];
  const script = `${__dirname}/../support/identity_servers.py`;
  provider = spawn(script, ["serve", `${ANNALS_CLUSTER_DIR}/provider`, ...flags], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const [line] = await Promise.race([once(readline.createInterface(provider.stdout), "line"), once(provider, "exit")]);
  const { oidc, auth_secrets_dir: secrets } = JSON.parse(line);
  fs.cpSync(secrets, `${ANNALS_CLUSTER_DIR}/auth-secrets`, { recursive: true });
  issuer = oidc.issuer;
  await annals(["auth", "provider", "apply", oidc.definition_file]);
}

/** Opens a page under the node's other name, and signs in at the provider. */
async function signIn(user, path) {
  const page = await openPage(CONSOLE);
  // The provider's pages ask for a font from the internet.
  await page.route("https://fonts.googleapis.com/**", (route) => route.abort());
  await page.goto(NODES[0] + path);
  await inspect("sign-in-with-provider", page);
  await page.getByRole("link", { name: "Sign in with corp" }).click();
  await page.locator("[name=login]").fill(user);
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
  return page;
}

before(async () => {
  await append("$$salary-1", { type: "$metadata", data: { $acl: { $r: "payroll" } } });
  await append("salary-1", { type: "Changed", data: {} });
  await append("order-1", { type: "Changed", data: {} });
  await startProvider();
  if (SQL_BINARY) sql = await startSql();
});

after(async () => {
  provider?.stdin.end();
  sql?.kill();
  await closeBrowser();
});

test("a user signs in at the provider, and arrives at the page that was asked for", async () => {
  page = await signIn("ann", "/streams/order-1");
  await page.getByRole("heading", { name: "order-1" }).waitFor();
  assert.equal(page.url(), `${CONSOLE}/streams/order-1`);
  assert.match(await page.locator("header .account").innerText(), /corp:ann/);

  const cookies = await page.context().cookies(CONSOLE);
  const sameSite = Object.fromEntries(cookies.map(({ name, sameSite }) => [name, sameSite]));
  assert.deepEqual(sameSite, { "annals-token": "Lax", "__Host-annals-session": "Strict" });
});

test("SQL runs with the permissions of the identity", { skip: !SQL_BINARY && "needs annals-sql" }, async () => {
  await page.goto("/sql");
  await page.getByLabel("Statement").fill("SELECT stream FROM events WHERE type = 'Changed'");
  await page.getByLabel("Statement").press("Control+Enter");
  await page.locator("#result[aria-busy=false]").waitFor();
  assert.deepEqual(await cells(page, "#result"), [["order-1"]]);
});

test("a revocation ends a page that is open", async () => {
  await page.goto("/");
  await annals(["user", "revoke", "corp:ann"]);
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
});

test("a user without a mapped group is told so, and can still use a password", async () => {
  page = await signIn("carol", "/streams");
  assert.match(await page.getByRole("alert").innerText(), /the sign-in was rejected/);
  await page.getByLabel("User name").fill("admin");
  await page.getByLabel("Password").fill("changeit");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Streams" }).waitFor();
});

test("an administrator without an account sees the providers, and signs out", async () => {
  page = await signIn("dora", "/users");
  await page.getByRole("link", { name: "Identity providers" }).click();
  await page.getByRole("heading", { name: "Identity providers" }).waitFor();
  assert.deepEqual(await cells(page, "main"), [["corp", "oidc", issuer, "ok"]]);
  await inspect("providers", page);
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
});

test("no page had a script error or an accessibility violation", () => assert.deepEqual(surprises, []));
