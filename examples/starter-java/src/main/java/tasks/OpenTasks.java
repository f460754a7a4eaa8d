package tasks;

import io.kurrent.dbclient.ReadStreamOptions;
import io.kurrent.dbclient.RecordedEvent;
import io.kurrent.dbclient.ResolvedEvent;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * A read model. It lives in memory, and reads the new events before it answers, so callers see their own writes.
 * If you delete or erase a stream, restart the application to remove its task.
 */
final class OpenTasks {
    /** Annals maintains this index. It has a link to each event of the streams {@code task-ID}. */
    private static final String CATEGORY = "$ce-task";

    private static final int PAGE_EVENTS = 1000;

    private final Store store;
    private final Map<String, String> titles = new TreeMap<>();
    private long nextLink = 0;

    OpenTasks(Store store) {
        this.store = store;
    }

    /** Returns the titles of the open tasks, by id. */
    synchronized Map<String, String> titles() throws Exception {
        List<ResolvedEvent> page;
        do {
            var options = ReadStreamOptions.get().fromRevision(nextLink).maxCount(PAGE_EVENTS).resolveLinkTos();
            page = store.read(CATEGORY, options);
            for (ResolvedEvent link : page) {
                // A link can also stand for a deleted event, or for the deletion of a stream.
                RecordedEvent recorded = link.getEvent();
                if (recorded != null && recorded.getStreamId().startsWith(Store.STREAM_PREFIX)) {
                    apply(recorded);
                }
                nextLink = link.getOriginalEvent().getRevision() + 1;
            }
        } while (page.size() == PAGE_EVENTS);
        return new TreeMap<>(titles);
    }

    private void apply(RecordedEvent recorded) throws IOException {
        String taskId = recorded.getStreamId().substring(Store.STREAM_PREFIX.length());
        Task.Event event = Store.decode(recorded);
        if (event instanceof Task.TaskAdded added) {
            titles.put(taskId, added.title());
        } else if (event instanceof Task.TaskCompleted) {
            titles.remove(taskId);
        }
    }
}
