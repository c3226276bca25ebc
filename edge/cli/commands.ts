/** The table of all commands. Its rows are in `commands/`. */
import type { Command } from "./command.ts";
import { clusterCommands } from "./commands/cluster.ts";
import { backupCommands } from "./commands/backup.ts";
import { deployCommands } from "./commands/deploy.ts";
import { inspectCommands } from "./commands/inspect.ts";
import { issuerCommands } from "./commands/issuers.ts";
import { kvCommands } from "./commands/kv.ts";
import { logCommands, multicastCommands } from "./commands/log.ts";
import { machineCommands } from "./commands/machine.ts";
import { nodeCommands } from "./commands/nodes.ts";
import { placementCommands } from "./commands/placement.ts";
import { queueCommands } from "./commands/queue.ts";
import { quotaCommands } from "./commands/quotas.ts";
import { rolloutCommands } from "./commands/rollout.ts";
import { shellCommands } from "./commands/shell.ts";
import { tokenCommands } from "./commands/tokens.ts";
import { txnCommands } from "./commands/txn.ts";
import { upgradeCommands } from "./commands/upgrade.ts";
import { usageCommands } from "./commands/usage.ts";

export const commands: readonly Command[] = [
  ...nodeCommands,
  ...deployCommands,
  ...rolloutCommands,
  ...kvCommands,
  ...logCommands,
  ...multicastCommands,
  ...queueCommands,
  ...machineCommands,
  ...txnCommands,
  ...backupCommands,
  ...inspectCommands,
  ...usageCommands,
  ...clusterCommands,
  ...placementCommands,
  ...upgradeCommands,
  ...tokenCommands,
  ...issuerCommands,
  ...quotaCommands,
  ...shellCommands,
];
