/** /v1/backup: all keys and logs as they are at one position. */
import type { BackupOptions } from "../../../../services/backup/backup.ts";
import { toSave } from "../../../access/intents.ts";
import { backupType } from "../../../backups/file/blocks.ts";
import { guarded } from "../api/failures.ts";
import * as parameter from "../api/parameters.ts";
import { callOptions } from "../params.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { authorize } from "../sessions.ts";
import { streamFor, streamReply } from "../streams/streams.ts";

export const backupRoutes: Routes = {
  "GET /v1/backup": route({
    id: "getBackup",
    summary: "Back up all keys and logs at one position",
    details: "The response is a backup file. It is complete only if it ends with its final block.",
    query: {
      ...parameter.writing,
      partial: parameter.flag("Omit unreachable groups. The first block lists what is missing."),
      groups: parameter.commaSeparated("Make a part, which has only these groups' data.", "main"),
      at: parameter.number(
        "Make a part at this time, in Unix milliseconds and at most a minute ahead. Parts with one time form one backup.",
        1_800_000_000_000,
        1,
      ),
      log: parameter.text(
        "Save only this log, without keys, layout and credentials. It needs the rights `read` and `manage` on it, instead of `admin`.",
        "audit",
      ),
    },
    headers: parameter.timeoutHeader,
    answers: { 200: { description: "A backup.", headers: ["Carillon-Partial"], body: { bytes: null } } },
    errors: [...guarded, "not-found", "timeout", "disk-full"],
    curl: "curl localhost:4100/v1/backup -o backup.carillon",
    serve: backup,
  }),
};

async function backup(
  call: RouteCall<Pick<BackupOptions, "partial" | "groups" | "at" | "log">>,
): Promise<Reply> {
  const { server, request, query, service, given } = call;
  const options = callOptions(request, query, server.limits);
  authorize(request, toSave(given.log).needs);
  const type = { "content-type": backupType };
  if (request.method === "HEAD") return { status: 200, headers: type };
  const file = await service.backup({ ...options, ...given, signal: request.signal });
  try {
    const { headers, ...reply } = await streamReply({
      ...streamFor(server, request),
      // The backup format allows NDJSON heartbeats between blocks, and a problem document after them.
      format: "ndjson",
      position: file.position,
      open: () => file.chunks(),
    });
    return {
      ...reply,
      headers: { ...headers, ...type, ...file.isPartial && { "carillon-partial": "true" } },
    };
  } catch (error) {
    file.close();
    throw error;
  }
}
