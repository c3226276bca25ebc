/** Recognizes a node without the routes for single jobs, which a proxy may reach during an upgrade. */
import { Problem } from "../api/request.ts";

/** Rewords the refusal of an older node. 0.4.0 serves only DELETE at the listing's path, and earlier releases nothing. */
export function explained(problem: Problem | null): Problem | null {
  return problem?.status === 405 || problem?.status === 404 && problem.message.startsWith("Cannot serve ")
    ? new Problem(
      problem.status,
      problem.code,
      "This node's release cannot list or change single jobs. Upgrade it to 0.5.0 or later, or open the console of an upgraded node.",
      problem.facts,
    )
    : problem;
}
