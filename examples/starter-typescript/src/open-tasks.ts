// A read model. The server runs this script, and keeps a state for each open task.

import type { Annals } from "annals-client";

const NAME = "open-tasks";

const SCRIPT = `
fromCategory("task").foreachStream().when({
  TaskAdded: (state, event) => ({ id: event.streamId.slice("task-".length), title: event.data.title }),
  TaskCompleted: () => null,
});`;

export function createOpenTasks(annals: Annals): Promise<void> {
  // Increase the version whenever you change the script.
  return annals.deployProjection(NAME, SCRIPT, { version: 1 });
}

/** Returns the titles of open tasks, by id. The result includes every command that has completed. */
export async function openTasks(annals: Annals): Promise<Record<string, string>> {
  const { rows } = await annals.select<{ id: string; title: string }>(NAME);
  return Object.fromEntries(rows.map(({ state }) => [state.id, state.title]));
}
