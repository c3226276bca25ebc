/** The demo's multicast: a form that sends a message to chosen groups, and what each region's listener has received. */
import type { JSX, TargetedSubmitEvent } from "preact";
import { useState } from "preact/hooks";
import type { Board, ShownListener, ShownMessage } from "../api/demo.ts";
import { usePoll } from "../api/live.ts";
import { asProblem, request } from "../api/request.ts";

const pollMs = 300;

export function Multicast(): JSX.Element | null {
  const board = usePoll<Board>("/v1/demo/messages", pollMs).value;
  const [problem, setProblem] = useState("");
  if (board === null) return null;
  const { groups, listeners, messages, sent, transfers } = board;
  const send = (event: TargetedSubmitEvent<HTMLFormElement>): void => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget);
    setProblem("");
    // The board shows the outcome.
    request(`/v1/demo/send?groups=${fields.getAll("group")}`, {
      method: "POST",
      body: fields.get("text") as string,
      withinMs: null,
    }).catch((error) => setProblem(asProblem(error).message));
    event.currentTarget.querySelector("input")!.select();
  };
  // A message that is being retried stays in sight.
  const reports = sent.filter(({ outcome }, at) => at === 0 && problem === "" || outcome === "unknown");
  return (
    <section class="multicast">
      <h2>
        Atomic multicast{" "}
        <small>Listeners get only their groups' messages, and common ones in one order.</small>
      </h2>
      <form class="buttons" onSubmit={send}>
        <input name="text" aria-label="Message" placeholder="Type a message" autocomplete="off" />
        to
        {groups.map((group, at) => (
          <label key={group}>
            <input type="checkbox" name="group" value={group} defaultChecked={at < 2} /> {group}
          </label>
        ))}
        <button type="submit" class="main">Send</button>
      </form>
      <div role="status">
        <p class="problem">{problem}</p>
        {reports.slice(0, 3).map(({ outcome, report }, at) => <p key={at} class={outcome}>{report}</p>)}
      </div>
      <div class="received" tabIndex={0}>
        <table>
          <thead>
            <tr>
              <th>sent to</th>
              {listeners.map(({ region, groups, shared, node, waitsFor }) => (
                <th key={region} data-region={region}>
                  <b>{region}</b> listens to {groups.join(", ")}
                  <p class="shared">
                    shares {Object.entries(shared).map(([other, count]) =>
                      `${count} with ${other}`
                    ).join(", ")}
                  </p>
                  <p class="transfers">
                    transfers, ms: {transfers[region]?.map((ms) => ms?.toFixed(0) ?? "✗").join(" ")}
                  </p>
                  <p class="problem">{node === null ? "is down" : waitsFor && `waits for ${waitsFor}`}</p>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {messages.map((message) => (
              <tr
                key={message.position}
                class={sent.some((one) => one.position === message.position) ? "own" : ""}
              >
                <th>{message.groups.join(", ")}</th>
                {listeners.map((listener) => cell(message, listener))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}

function cell({ groups, text, received }: ShownMessage, listener: ShownListener): JSX.Element {
  const number = received[listener.region];
  if (typeof number === "number") {
    return (
      <td class="got" title={text}>
        <small>{number}</small> {text}
      </td>
    );
  }
  return groups.some((group) => listener.groups.includes(group)) ? <td class="due">not yet</td> : <td>–</td>;
}
