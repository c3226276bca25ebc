/**
 * Runs a few seeds of the aims for the catalog, log moves, backups and restores, and checks that they reach their target cases.
 */
import { test } from "bun:test";
import { expectCovered } from "./expectations.ts";

test.each(
  [
    ["catalog", 3, { logsCreated: 1, deletionsRepeated: 1, callsInOutage: 1 }],
    ["backups", 4, { backups: 1, partialBackups: 1, backupsWithUndecided: 1 }],
    ["backup-parts", 2, { backupsInParts: 1 }],
    ["log-moves", 3, { logMoves: 1, backups: 1 }],
    ["restores", 2, { restoresBegun: 1 }],
  ] as const,
)("the aim %s violates nothing", (aim, seeds, least) => expectCovered([aim], seeds, least), 240_000);
