/** Salted password hashes, as `salt:hash`. */
import { Buffer } from "node:buffer";
import { randomUUID, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";

const derive = promisify<string, string, number, Buffer>(scrypt);

export async function hashPassword(password: string, salt: string = randomUUID()): Promise<string> {
  return `${salt}:${(await derive(password, salt, 32)).toString("base64url")}`;
}

export async function isPassword(password: string, hash: string): Promise<boolean> {
  const again = await hashPassword(password, hash.split(":")[0]);
  return timingSafeEqual(Buffer.from(again), Buffer.from(hash));
}
