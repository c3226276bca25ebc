/** The route of backups. */
import { guarded } from "./failures.ts";
import type { Operation } from "./operation.ts";
import * as parameter from "./parameters.ts";

export const backupOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/backup": {
    id: "getBackup",
    summary: "Back up all keys and logs at one position",
    details: "The response is a backup file. It is complete only if it ends with its final block.",
    query: {
      ...parameter.writing,
      partial: parameter.flag("Omit unreachable groups. The first block lists what is missing."),
    },
    headers: parameter.timeoutHeader,
    answers: {
      200: {
        description: "A backup.",
        headers: ["Carillon-Partial"],
        body: { bytes: null },
      },
    },
    errors: [...guarded, "closed", "timeout", "disk-full"],
    curl: "curl localhost:4100/v1/backup -o backup.carillon",
  },
};
