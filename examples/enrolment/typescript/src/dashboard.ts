import type { Annals } from "annals-client";

type Course = { id: string; title: string; free: number };

const SCRIPT = `
options({ columns: { title: "text", free: "bigint" }, indexes: [["free"]] });

fromCategory("course").foreachStream().when({
  CourseDefined: (state, { data }) => ({ id: data.courseId, title: data.title, free: data.capacity }),
  StudentEnrolled: (state) => ({ ...state, free: state.free - 1 }),
});`;

export function createDashboard(annals: Annals): Promise<void> {
  return annals.deployProjection("courses", SCRIPT);
}

/** Returns the courses that have enough free seats, the emptiest first. */
export async function coursesWithSeats(annals: Annals, seats: number): Promise<Course[]> {
  const { rows } = await annals.select<Course>("courses", {
    where: [["free", ">=", seats]],
    orderBy: [["free", "desc"]],
    limit: 50,
  });
  return rows.map((row) => row.state);
}
