package tasks;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import org.junit.jupiter.api.Test;

/** Tests of the rules. They need no server. */
class TaskTest {
    private static final Task.Event ADDED = new Task.TaskAdded("Water the plants");
    private static final Task.Event COMPLETED = new Task.TaskCompleted();

    private static Task given(Task.Event... events) {
        Task task = Task.UNKNOWN;
        for (Task.Event event : events) {
            task = task.evolve(event);
        }
        return task;
    }

    @Test
    void aTaskIsAddedOnce() {
        assertEquals(List.of(ADDED), given().add("Water the plants"));
        assertThrows(Task.Rejected.class, () -> given(ADDED).add("Feed the cat"));
    }

    @Test
    void aTaskIsCompletedOnce() {
        assertThrows(Task.Rejected.class, () -> given().complete());
        assertEquals(List.of(COMPLETED), given(ADDED).complete());
        assertEquals(List.of(), given(ADDED, COMPLETED).complete());
    }
}
