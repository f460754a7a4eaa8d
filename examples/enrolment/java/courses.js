options({
  columns: { title: "text", free: "bigint" },
  indexes: [["free"]],
});

fromCategory("course")
  .foreachStream()
  .when({
    CourseDefined: (state, { data }) => ({ id: data.courseId, title: data.title, free: data.capacity }),
    StudentEnrolled: (state) => ({ ...state, free: state.free - 1 }),
  });
