// Carries one request to an address, by `node:http` or by `fetch`.

import type { RequestOptions } from "node:http";
import type { Request, Response } from "./http.js";

/** A request on its way. */
export interface Sent {
  response: Promise<Response>;
  /** Closes the connection, and lets `response` fail. */
  abort: (reason: Error) => void;
}

export type Transport = (request: Request) => Sent;

/** Other runtimes lack `node:http`, or imitate it on top of their `fetch`. */
const IS_NODE = globalThis.navigator?.userAgent?.startsWith("Node.js") === true;

/** In Node.js, `fetch` takes three times the CPU, so only that of the caller is used there. */
export function transportTo(address: string, ownFetch?: typeof fetch): Transport {
  return IS_NODE && !ownFetch ? byNode(new URL(address)) : byFetch(address, ownFetch);
}

function byFetch(address: string, ownFetch?: typeof fetch): Transport {
  const exchange = async ({ method, target, headers, body }: Request, signal: AbortSignal) => {
    const response = await (ownFetch ?? fetch)(address + target, {
      method,
      headers,
      body: body as BodyInit,
      redirect: "manual",
      cache: "no-store",
      signal,
    });
    return {
      status: response.status,
      headers: Object.fromEntries(response.headers),
      body: new Uint8Array(await response.arrayBuffer()),
    };
  };

  return (request) => {
    const attempt = new AbortController();
    const abort = (reason: Error) => attempt.abort(reason);
    return { response: exchange(request, attempt.signal), abort };
  };
}

/** The global agent keeps the connections, and obeys `NODE_USE_ENV_PROXY` as `fetch` does. */
function byNode(url: URL): Transport {
  // An import would break a bundle for another runtime.
  const http = process.getBuiltinModule(url.protocol === "https:" ? "node:https" : "node:http");
  const { hostname, port } = process.getBuiltinModule("node:url").urlToHttpOptions(url);
  const base = url.pathname.replace(/\/$/, "");

  return ({ method, target, headers, body }) => {
    const options: RequestOptions = { hostname, port, method, path: base + target, headers };
    const request = http.request(options);

    const response = new Promise<Response>((resolve, reject) => {
      request.on("error", reject).on("response", (message) => {
        const chunks: Uint8Array[] = [];
        message.on("error", reject).on("data", (chunk: Uint8Array) => chunks.push(chunk));
        message.on("end", () => {
          resolve({
            status: message.statusCode!,
            headers: message.headers as Response["headers"],
            body: chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks),
          });
        });
      });
    });
    request.end(body);
    return { response, abort: (reason) => request.destroy(reason) };
  };
}
