// Calls `evolve` of an application, and reports the mistakes that JavaScript would let pass.

/** What `evolve` of both kinds of deciders has in common. Only a query decider receives the command. */
interface Evolving<State, Event, Rest extends unknown[]> {
  name: string;
  initial(): State;
  evolve(state: State, event: Event, ...rest: Rest): State;
}

/** Returns the state after an event. Throws a `TypeError` if `evolve` returns no state. */
export function evolve<State, Event extends { type: string }, Rest extends unknown[]>(
  decider: Evolving<State, Event, Rest>,
  state: State,
  event: Event,
  ...rest: Rest
): State {
  const evolved = decider.evolve(state, event, ...rest);
  if (evolved === undefined && decider.initial() !== undefined) {
    throw new TypeError(`evolve of ${decider.name} returned undefined for ${event.type}: it must return the state`);
  }
  if (evolved instanceof Promise) throw new TypeError(`evolve of ${decider.name} must not be async`);
  return evolved;
}
