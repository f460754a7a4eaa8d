// The events and rules of a task. Replace them with your own.

import type { Decider } from "annals-client";

/** `type` is the type in the log. Once it is written there, it must stay readable. */
export type TaskEvent = { type: "TaskAdded"; data: { title: string } } | { type: "TaskCompleted"; data: {} };

export type Command = { type: "Add"; title: string } | { type: "Complete" };

/** The state has only what the rules need. */
export type Task = "unknown" | "open" | "completed";

export class Rejection extends Error {}

export const task: Decider<Task, Command, TaskEvent> = {
  name: "task", // Its streams are task-<id>.
  events: { TaskAdded: true, TaskCompleted: true },
  initial: () => "unknown",

  decide(state, command) {
    switch (command.type) {
      case "Add":
        if (state !== "unknown") throw new Rejection("the task already exists");
        return [{ type: "TaskAdded", data: { title: command.title } }];
      case "Complete":
        if (state === "unknown") throw new Rejection("task not found");
        return state === "open" ? [{ type: "TaskCompleted", data: {} }] : [];
    }
  },

  evolve(_state, event) {
    switch (event.type) {
      case "TaskAdded":
        return "open";
      case "TaskCompleted":
        return "completed";
    }
  },
};
