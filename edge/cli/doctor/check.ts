/** Findings from the check of the whole cluster. */
import { CarillonError } from "../../../core/errors.ts";
import type { Admin } from "../../admin/api.ts";
import { type Finding, fine, warning, wrong } from "./findings.ts";

const what = "groups";

/** `urlFlag` is appended to the commands, so that they reach the same cluster. */
export async function checkFindings(admin: Pick<Admin, "check">, urlFlag: string): Promise<Finding[]> {
  try {
    const { findings, unchecked } = await admin.check();
    const problems = [
      ...findings.map(({ message, command }) => wrong(what, message, command + urlFlag)),
      ...unchecked.map(({ group, reason }) => warning(what, `${group} is unchecked: ${reason}`, null)),
    ];
    return problems.length > 0 ? problems : [fine(what, "agree with each other and the configuration")];
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    return [warning(what, `are unchecked: ${error.message}`, null)];
  }
}
