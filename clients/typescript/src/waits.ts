// Waits that a signal can end.

/** A longer timer fires at once. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Taken now, since the fake timers of a caller's test would hold every get back. */
const { setImmediate } = globalThis as { setImmediate?: (then: () => void) => void };

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Returns the function that ends it. A signal gets one listener: Node.js warns from 11 on. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => undefined;

  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    signal.addEventListener("abort", () => all.forEach((each) => each()));
  }
  all.add(listener);
  return () => void all.delete(listener);
}

/** `begin` starts a wait, and returns the function that cancels it. */
export async function abortable(
  signal: AbortSignal | undefined,
  begin: (resume: () => void) => () => void,
): Promise<void> {
  signal?.throwIfAborted();
  await new Promise<void>((resolve, reject) => {
    const forget = onAbort(signal, () => {
      cancel();
      reject(signal?.reason as Error);
    });
    const cancel = begin(() => resolve(forget()));
  });
}

/** Waits for work that goes on by itself, but throws the reason of a signal that aborts first. */
export function unlessAborted<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
  if (!signal) return work;

  const ended = abortable(signal, (resume) => {
    work.then(resume, resume);
    return () => undefined;
  });
  return ended.then(() => work);
}

export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return abortable(signal, (resume) => {
    const timer = setTimeout(resume, ms);
    return () => clearTimeout(timer);
  });
}

/** Waits until a time of `performance.now()`. A single timer can fire a little early. */
export async function sleepUntil(end: number, signal?: AbortSignal): Promise<void> {
  while (performance.now() < end) await sleep(Math.max(end - performance.now(), 1), signal);
}

/** Waits for work that goes on by itself, but at most `graceMs` once the signal has aborted. */
export async function awaitWithGrace(
  work: Promise<void>,
  signal: AbortSignal | undefined,
  graceMs: number,
): Promise<void> {
  await new Promise<void>((resolve) => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const giveUp = () => (timer = setTimeout(resolve, graceMs));
    const forget = onAbort(signal, giveUp);
    if (signal?.aborted) giveUp();

    void work.finally(() => {
      forget();
      clearTimeout(timer);
      resolve();
    });
  });
}

export function pauseMs(attempt: number): number {
  return (Math.min(10 * 2 ** attempt, 500) * (1 + Math.random())) / 2;
}

/** Waits for the callbacks that are due. Without `setImmediate`, only for the one that runs. */
export function endOfTurn(): Promise<void> {
  return setImmediate ? new Promise((resume) => setImmediate(resume)) : Promise.resolve();
}

/**
 * Lets the event loop see which idle connections have ended, so that no request takes one of them.
 * Node.js polls its sockets between two immediates, but not always before the first.
 */
export async function pollSockets(): Promise<void> {
  await endOfTurn();
  await endOfTurn();
}
