/**
 * An account service that runs in every region. User names are under `global/`, whose group survives the loss of a
 * region. Everything else is under the region's own prefix, and is written at local latency.
 */
import { createHash, randomUUID } from "node:crypto";
import { type Carillon, CarillonError } from "@carillon/carillon";
import { getConnInfo } from "@hono/bun";
import { type Context, Hono } from "hono";
import { bodyLimit } from "hono/body-limit";
import { createMiddleware } from "hono/factory";
import { HTTPException } from "hono/http-exception";
import type { Mail } from "./mailer.ts";
import { hashPassword, isPassword } from "./passwords.ts";

const sessionMs = 30 * 60_000;
const attemptsPerMinute = 10;

interface User {
  readonly home: string;
  readonly passwordHash: string;
}

interface AuditEvent {
  readonly name: string;
  readonly action: "sign-up" | "log-in" | "log-out";
}

export async function accounts(carillon: Carillon, region: string): Promise<Hono> {
  const { kv } = carillon;
  const [audit, mails] = [`${region}/audit`, `${region}/mails`];
  await carillon.log(audit).create({ retention: { ageMs: 90 * 86_400_000 } });
  await carillon.log(mails).create({ consumers: ["mailer"], retention: { records: 1 } });

  // The counter expires a minute after its first increment. Behind a proxy, use the address that it forwards.
  const limited = createMiddleware(async (c, next) => {
    const key = `${region}/attempts/${getConnInfo(c).remote.address}`;
    const { value, expiresAtMs } = await kv.increment(key, 1, { ttlMs: 60_000 });
    if (value <= attemptsPerMinute) return await next();
    c.header("retry-after", String(Math.max(1, Math.ceil((expiresAtMs! - Date.now()) / 1_000))));
    return c.json({ error: "too many attempts" }, 429);
  });

  const loggedIn = createMiddleware<{ Variables: { name: string; session: string } }>(async (c, next) => {
    const token = /^Bearer ([\w-]{1,63}\.[\w-]{36})$/.exec(c.req.header("authorization") ?? "")?.[1];
    const session = token === undefined ? null : await kv.get(sessionKey(token));
    // Each request extends the session.
    if (session === null || !(await kv.renew(session.key, session.version, sessionMs)).ok) {
      return c.json({ error: "log in first" }, 401);
    }
    c.set("name", session.text());
    c.set("session", session.key);
    await next();
  });

  const app = new Hono().use(bodyLimit({ maxSize: 4_096 }));

  app.post("/users", limited, async (c) => {
    const { name, password } = await credentialsOf(c);
    const user: User = { home: region, passwordHash: await hashPassword(password) };
    // Two groups commit all of this or nothing. It runs again if the name is taken meanwhile, and is never applied twice.
    const ok = await carillon.transact(async (tx) => {
      if (await tx.get(`global/users/${name}`) !== null) return false;
      tx.put(`global/users/${name}`, { json: user });
      tx.append(audit, { json: { name, action: "sign-up" } satisfies AuditEvent });
      tx.append(mails, { json: { to: name, text: `Welcome to ${region}` } satisfies Mail });
      return true;
    });
    return ok ? c.json({ name, home: region }, 201) : c.json({ error: "this name is taken" }, 409);
  });

  app.post("/sessions", limited, async (c) => {
    const { name, password } = await credentialsOf(c);
    const user = (await kv.get(`global/users/${name}`))?.json<User>();
    if (user === undefined || !await isPassword(password, user.passwordHash)) {
      return c.json({ error: "wrong name or password" }, 401);
    }
    const token = `${region}.${randomUUID()}`;
    // With an idempotency key, the client retries through a failover.
    await carillon.txn()
      .put(sessionKey(token), name, { ttlMs: sessionMs })
      .append(audit, { json: { name, action: "log-in" } satisfies AuditEvent })
      .commit({ idempotencyKey: randomUUID() });
    return c.json({ token }, 201);
  });

  app.delete("/sessions", loggedIn, async (c) => {
    await carillon.txn()
      .delete(c.var.session)
      .append(audit, { json: { name: c.var.name, action: "log-out" } satisfies AuditEvent })
      .commit({ idempotencyKey: randomUUID() });
    return c.body(null, 204);
  });

  app.get("/me", loggedIn, async (c) => {
    const { records } = await carillon.log(audit).read({ from: "tail-100" });
    const own = records.map((record) => record.json<AuditEvent>()).filter(({ name }) => name === c.var.name);
    return c.json({ name: c.var.name, recent: own.map(({ action }) => action) });
  });

  return app.onError((error, c) => {
    if (error instanceof HTTPException) return c.json({ error: error.message }, error.status);
    console.error(`${region}: ${error.message}`);
    // The outcome tells the caller whether a write may have been applied.
    return error instanceof CarillonError
      ? c.json({ error: "unavailable", outcome: error.outcome }, 503)
      : c.json({ error: "internal error" }, 500);
  });
}

/** A token names the region that stores its session, so every region can find it. Only its hash is stored. */
function sessionKey(token: string): string {
  return `${token.split(".")[0]}/sessions/${createHash("sha256").update(token).digest("base64url")}`;
}

async function credentialsOf(c: Context): Promise<{ name: string; password: string }> {
  const { name, password } = await c.req.json<Record<string, unknown> | null>().catch(() => null) ?? {};
  const isValid = typeof name === "string" && /^\w{1,32}$/.test(name) && typeof password === "string" &&
    password.length >= 8;
  if (isValid) return { name: name.toLowerCase(), password };
  throw new HTTPException(400, {
    message: "send JSON with a name of up to 32 letters and digits, and a password of at least 8 characters",
  });
}
