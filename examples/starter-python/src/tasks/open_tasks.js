// One state for each task. A select can filter and sort the states by their columns.
options({
  columns: { title: "text", open: "boolean" },
  indexes: [["open"]],
});

fromCategory("task")
  .foreachStream()
  .when({
    TaskAdded: (state, event) => ({ title: event.data.title, open: true }),
    TaskCompleted: (state) => ({ ...state, open: false }),
  });
