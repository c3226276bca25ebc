/** Encrypts backups in the age format, to public keys. Nodes never have a private key, and `age -d` reads the files. */
import { Decrypter, Encrypter, generateX25519Identity, identityToRecipient } from "age-encryption";
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";

/** Throws `config` if one is not a public key of age. */
export function checkRecipients(recipients: readonly string[], place: string): void {
  for (const [index, recipient] of recipients.entries()) {
    try {
      new Encrypter().addRecipient(recipient);
    } catch {
      // It may be a private key, so it is not repeated.
      throw new CarillonError(
        "config",
        `Cannot use ${place}: key ${
          index + 1
        } is not an age public key (age1…); "age-keygen -y FILE" prints one`,
      );
    }
  }
}

export async function* encrypted(
  chunks: AsyncIterable<Uint8Array>,
  recipients: readonly string[],
): AsyncGenerator<Uint8Array> {
  const encrypter = new Encrypter();
  for (const recipient of recipients) encrypter.addRecipient(recipient);
  yield* through(chunks, (stream) => encrypter.encrypt(stream));
}

/** Throws `config` for a wrong key, and `corrupt` for damage. `name` identifies the file in messages. */
export async function* decrypted(
  chunks: AsyncIterable<Uint8Array>,
  identities: readonly string[],
  name: string,
): AsyncGenerator<Uint8Array> {
  const decrypter = new Decrypter();
  for (const identity of identities) decrypter.addIdentity(identity);
  try {
    yield* through(chunks, (stream) => decrypter.decrypt(stream));
  } catch (cause) {
    if (!(cause instanceof Error) || cause instanceof CarillonError || cause.name === "UsageError") {
      throw cause;
    }
    if (!cause.message.includes("no identity matched")) {
      const why = "it is damaged or incomplete, and cannot be decrypted; use another backup";
      throw new CarillonError("corrupt", `Cannot read ${name}: ${why}`, { cause });
    }
    const own = (await Promise.all(identities.map(identityToRecipient))).join(", ");
    throw errorFrom("config", {
      kind: "needs-identity",
      action: `decrypt ${name}`,
      text: `it was encrypted to another key than ${own}`,
      remark: "; pass that key's file as --identity",
    });
  }
}

/** The private keys in a file as `age-keygen` writes it. Throws `config`, without repeating any of the text. */
export function identitiesIn(text: string, path: string): string[] {
  // `age-keygen > FILE 2>&1` adds the line "Public key: …".
  const lines = text.split(/[\r\n]/).map((line) => line.trim()).filter((line) =>
    !/^(#|Public key:|$)/.test(line)
  );
  try {
    for (const line of lines.length === 0 ? [""] : lines) new Decrypter().addIdentity(line);
  } catch {
    throw new CarillonError(
      "config",
      `Cannot use "${path}" as a key: it must have lines of AGE-SECRET-KEY-1…, as age-keygen writes them`,
    );
  }
  return lines;
}

export async function newIdentityFile(): Promise<string> {
  const identity = await generateX25519Identity();
  return `# Decrypts the backups. Keep a copy away from the cluster.\n# public key: ${await identityToRecipient(
    identity,
  )}\n${identity}\n`;
}

export function recipientsOf(identities: readonly string[]): Promise<string[]> {
  return Promise.all(identities.map(identityToRecipient));
}

/** Passes chunks through a web stream, which reads only as far ahead as it must. */
async function* through(
  chunks: AsyncIterable<Uint8Array>,
  transform: (stream: ReadableStream<Uint8Array>) => Promise<ReadableStream<Uint8Array>>,
): AsyncGenerator<Uint8Array> {
  const source = chunks[Symbol.asyncIterator]();
  try {
    const input = new ReadableStream<Uint8Array>({
      async pull(controller): Promise<void> {
        const { done, value } = await source.next();
        if (done) controller.close();
        else controller.enqueue(value);
      },
    }, { highWaterMark: 0 });
    const reader = (await transform(input)).getReader();
    for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
  } finally {
    // A read ahead may still wait for the source, whose owner ends it.
    source.return?.().catch(() => {});
  }
}
