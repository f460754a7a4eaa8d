export type Event =
  | { type: "CourseDefined"; data: { courseId: string; title: string; capacity: number } }
  | { type: "StudentRegistered"; data: { studentId: string; name: string; email: string; emailHash: string } }
  | { type: "StudentEnrolled"; data: { courseId: string; studentId: string } }
  | { type: "StudentForgotten"; data: { studentId: string } };

export function tagsOf({ type, data }: Event): string[] {
  switch (type) {
    case "CourseDefined":
      return [`course:${data.courseId}`];
    case "StudentRegistered":
      return [`student:${data.studentId}`, `email:${data.emailHash}`];
    case "StudentEnrolled":
      return [`course:${data.courseId}`, `student:${data.studentId}`];
    case "StudentForgotten":
      return [`student:${data.studentId}`];
  }
}

export function streamOf({ type, data }: Event): string {
  switch (type) {
    case "CourseDefined":
    case "StudentEnrolled":
      return `course-${data.courseId}`;
    case "StudentRegistered":
      return `student-${data.studentId}`; // Only this stream has personal data.
    case "StudentForgotten":
      return `forgotten-${data.studentId}`;
  }
}
