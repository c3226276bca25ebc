/** The methods of `admin` and of `Extensions`, which exist before their code is loaded. */
import type { AdminOptions } from "../admin/api.ts";
import { copyOfData } from "../library/copies.ts";
import type { Management } from "./management.ts";
import type { Parts } from "./parts.ts";
import type { Transport } from "./transport.ts";

type Method = keyof Management;

export function managementMethods(transport: Transport, { management }: Parts): Management {
  let methods: Management | undefined;
  function call(method: Method, given: unknown[]): Promise<unknown> {
    // Options come last, and no other argument has their fields.
    const options = given.filter((one) => one !== undefined).pop() as AdminOptions | null | undefined;
    return management.use(
      transport,
      options ?? {},
      ({ managementOf }) => Reflect.apply((methods ??= managementOf(transport))[method], methods, given),
    );
  }
  async function* items(method: Method, given: unknown[]): AsyncGenerator<unknown> {
    yield* await call(method, given) as AsyncIterable<unknown>;
  }
  const stream = (method: Method, given: unknown[]): unknown => transport.owned(items(method, given));
  const starts: Record<Method, typeof stream> = {
    config: call,
    inviteNode: call,
    removeNode: call,
    replaceNode: call,
    drainNode: call,
    undrainNode: call,
    mayStop: call,
    addRegion: call,
    setRegion: call,
    removeRegion: call,
    addGlobal: call,
    removeGlobal: call,
    addGroup: call,
    addGroups: call,
    setGroup: call,
    removeGroup: call,
    moveKeys: call,
    cancelMoves: call,
    moveLogs: call,
    cancelLogMoves: call,
    splitKeys: call,
    mergeKeys: call,
    recoveryStatus: call,
    forceRecovery: call,
    finishRecovery: call,
    abandonRecovery: call,
    check: call,
    repair: call,
    announceRestore: call,
    beginRestore: call,
    finishRestore: call,
    finishUpgrade: call,
    whoami: call,
    credentials: call,
    audit: call,
    createToken: call,
    createIssuer: call,
    importCredentials: call,
    revokeCredential: call,
    quotas: call,
    setQuota: call,
    deleteQuota: call,
    checkBackups: call,
    links: call,
    writes: call,
    usage: call,
    balance: call,
    unmet: call,
    events: call,
    followEvents: stream,
    readiness: call,
    metrics: call,
    backup: stream,
    prefixUsage: call,
    largest: call,
    queues: call,
    place: call,
    locate: call,
    erasure: call,
    erase: call,
  };
  return Object.fromEntries(
    Object.entries(starts).map((
      [method, start],
    ) => [method, (...given: unknown[]) => start(method as Method, copyOfData(given))]),
  ) as unknown as Management;
}
