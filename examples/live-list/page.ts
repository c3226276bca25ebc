/** The page. It writes to the cluster, and shows only what its mirror has. */
import { type Entry, open } from "@carillon/carillon/browser";
import { mirror } from "@carillon/carillon/mirror";

const [form, list, status] = ["form", "ul", "output"].map((name) =>
  document.querySelector<HTMLElement>(name)!
);
const input = document.querySelector("input")!;

let cached = { token: "", expiresAtMs: 0 };

/** The client calls this for every request, and again when a node refuses the token. */
async function token(): Promise<string> {
  if (Date.now() > cached.expiresAtMs - 1_000) cached = await (await fetch("/token")).json();
  return cached.token;
}

const carillon = await open(await (await fetch("/nodes")).json() as string[], { token });
const items = new Map<string, Entry>();

mirror(carillon, { prefix: "list/" }, items, {
  onChange: () => list!.replaceChildren(...[...items.keys()].sort().map(rowOf)),
  onStatus: ({ state, error }) => status!.textContent = error ? `${state}: ${error.message}` : state,
});

form!.onsubmit = (event) => {
  event.preventDefault();
  // The keys of `add` sort in the order of the writes.
  carillon.kv.add("list/", input.value).then(() => input.value = "", alert);
};

function rowOf(key: string): HTMLElement {
  const [row, remove] = [document.createElement("li"), document.createElement("button")];
  remove.textContent = "Remove";
  remove.onclick = () => carillon.kv.delete(key).catch(alert);
  row.append(items.get(key)!.text(), remove);
  return row;
}
