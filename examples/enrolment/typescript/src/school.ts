import { createHmac } from "node:crypto";

import type { Annals } from "annals-client";

import { rules } from "./rules.js";

export function openSchool(annals: Annals, emailSecret: string) {
  const commands = annals.queryRepository(rules);
  return {
    define(courseId: string, title: string, capacity: number) {
      return commands.execute({ type: "Define", data: { courseId, title, capacity } });
    },

    register(studentId: string, name: string, email: string) {
      const emailHash = createHmac("sha256", emailSecret).update(email.trim().toLowerCase()).digest("hex");
      return commands.execute({ type: "Register", data: { studentId, name, email, emailHash } });
    },

    enrol(courseId: string, studentId: string, requestId?: string) {
      return commands.execute({ type: "Enrol", data: { courseId, studentId } }, { id: requestId });
    },

    async forget(studentId: string) {
      await commands.execute({ type: "Forget", data: { studentId } });
      // The id depends only on the student, so a repeated request finds the same erasure.
      const stream = `student-${studentId}`;
      return annals.erase(stream, { id: stream, reason: "requested by the student" });
    },
  };
}
