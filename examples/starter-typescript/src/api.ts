// The HTTP routes. They use only Node's own server, so that you can choose your framework.

import { type IncomingMessage, type Server, createServer } from "node:http";

import { type Annals, BusyError, UnavailableError } from "annals-client";

import { createOpenTasks, openTasks } from "./open-tasks.js";
import { type Command, Rejection, task } from "./task.js";

const BODY_LENGTH_MAX = 65_536;

class InvalidRequest extends Error {}

type Reply = { status: number; body: unknown };

/** Returns a server that does not listen yet. */
export async function createApi(annals: Annals): Promise<Server> {
  await createOpenTasks(annals);
  const tasks = annals.repository(task);

  async function route(request: IncomingMessage): Promise<Reply> {
    const [path = ""] = (request.url ?? "").split("?");
    if (request.method === "GET" && path === "/tasks") return { status: 200, body: await openTasks(annals) };

    const [, taskId, completion] = /^\/tasks\/([\w-]{1,100})(\/completion)?$/.exec(path) ?? [];
    if (request.method !== "POST" || taskId === undefined) return { status: 404, body: { error: "not found" } };
    const command: Command = completion ? { type: "Complete" } : { type: "Add", title: await readTitle(request) };

    // A client that gets no response can repeat its request with the same key.
    const key = request.headers["idempotency-key"];
    const done = await tasks.execute(taskId, command, { id: key ? `POST ${path} ${key}` : undefined });
    return { status: 200, body: { revision: Number(done.revision), position: Number(done.position) } };
  }

  return createServer(async (request, response) => {
    const { status, body } = await route(request).catch(replyTo);
    response.writeHead(status, { "content-type": "application/json" }).end(`${JSON.stringify(body)}\n`);
  });
}

function replyTo(error: unknown): Reply {
  if (error instanceof InvalidRequest) return { status: 400, body: { error: error.message } };
  if (error instanceof Rejection) return { status: 409, body: { error: error.message } };
  console.error(error);
  const isTemporary = error instanceof BusyError || error instanceof UnavailableError;
  return isTemporary ? { status: 503, body: { error: "unavailable" } } : { status: 500, body: { error: "internal" } };
}

async function readTitle(request: IncomingMessage): Promise<string> {
  let text = "";
  for await (const chunk of request.setEncoding("utf8")) {
    text += chunk;
    if (text.length > BODY_LENGTH_MAX) throw new InvalidRequest("the body is too large");
  }
  let title: unknown;
  try {
    title = JSON.parse(text)?.title;
  } catch {
    throw new InvalidRequest("the body is not JSON");
  }
  if (typeof title !== "string") throw new InvalidRequest("title must be a string");
  return title;
}
