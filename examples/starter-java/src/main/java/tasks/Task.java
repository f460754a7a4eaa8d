package tasks;

import java.util.List;

/** The events and rules of a task. Replace them with your own. The state has only what the rules need. */
enum Task {
    UNKNOWN,
    OPEN,
    COMPLETED;

    /** The name of a record is the type in the log. Once it is written there, it must stay readable. */
    sealed interface Event {}

    record TaskAdded(String title) implements Event {}

    record TaskCompleted() implements Event {}

    /** The rules forbid the command. */
    static final class Rejected extends RuntimeException {
        Rejected(String reason) {
            super(reason);
        }
    }

    List<Event> add(String title) {
        if (this != UNKNOWN) {
            throw new Rejected("the task already exists");
        }
        return List.of(new TaskAdded(title));
    }

    List<Event> complete() {
        return switch (this) {
            case UNKNOWN -> throw new Rejected("task not found");
            case OPEN -> List.of(new TaskCompleted());
            case COMPLETED -> List.of(); // There is nothing to do.
        };
    }

    /** Returns the state after an event. */
    Task evolve(Event event) {
        if (event instanceof TaskAdded) {
            return OPEN;
        }
        if (event instanceof TaskCompleted) {
            return COMPLETED;
        }
        return this;
    }
}
