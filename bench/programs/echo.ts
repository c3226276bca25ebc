/** The baseline HTTP server: echoes the body of a POST, discards that of a PUT, and responds to `GET /N` with N bytes. */
Bun.serve({
  hostname: "127.0.0.1",
  port: Number(process.argv[2]),
  http2: true,
  async fetch(request) {
    if (request.method === "GET") {
      return new Response(new Uint8Array(Number(new URL(request.url).pathname.slice(1))));
    }
    const body = await request.bytes();
    return request.method === "PUT" ? new Response(null, { status: 204 }) : new Response(body);
  },
});
