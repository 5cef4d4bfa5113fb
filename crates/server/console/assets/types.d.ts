// What the routes of the console answer. Times are milliseconds since the Unix epoch.

export interface Viewer {
  name: string | null;
  roles: string[] | null;
  spares: string[];
  is_playground: boolean;
}

export interface Member {
  id: string;
  name: string;
  address: string;
  zone: string;
  weight: number;
  state: "up" | "down" | "cut" | "silent";
  status: string;
  down_since_ms: number | null;
  failure: string | null;
  /** The number of a change, its proposer, and the stage of this node from 1 on, between slashes. */
  mark: string | null;
  has_console: boolean;
  version: string | null;
  uptime_ms: number | null;
  requests: number | null;
  /** In bytes. */
  resources: Record<"memory" | "memory_limit" | "disk" | "disk_free", number | null> | null;
  hints_for: number;
  partitions: number;
  transfers: { partitions: number; complete: number; bytes: number; bytes_per_second: number } | null;
}

export interface ClusterEvent {
  time_ms: number;
  kind: string;
  node: string | null;
  text: string;
  by: string | null;
  seen_by: string[];
}

export interface Change {
  number: number;
  stage: string;
  duty: string;
  blocked_by: string[];
  joining: string[];
  leaving: string[];
  removing: string[];
  altered: string[];
}

/** Time, reads, writes, errors, median, 99th percentile and hints. */
export type Point = [number, number, number, number, number | null, number | null, number];

export interface Cluster {
  name: string | null;
  now_ms: number;
  health: { level: "good" | "warn" | "bad"; sentence: string; help: string | null };
  problems: { kind: string; what: string; help: string; lasts_ms: number; not_ready: boolean; nodes: string[] }[];
  members: Member[];
  partitions: number;
  replicas: number;
  /** The owners of evenly spread partitions, by their places in `members`. */
  arcs: number[][];
  change: Change | null;
  replicas_asked: number | null;
  pending: { node: string; wish: string; waits_for: string }[];
  backup: { name: string; began_ms: number } | null;
  points: Point[];
  events: ClusterEvent[];
}

export interface Keyspace {
  name: string;
  reads: number;
  writes: number;
  errors: number;
  p99_ms: number | null;
  keys: number | null;
  bytes: number | null;
  settings: string | null;
}

/** What the keys of a keyspace can hold beside a value. */
export interface Kind {
  has_items: boolean;
  has_crdts: boolean;
}

/** Key and sort key are in base64. The sort key is empty unless this is an item. */
export interface Name {
  keyspace: string;
  key: string;
  sort: string;
}

export type Ranked = Name & { amount: number };

export interface Top {
  keyspaces: Keyspace[];
  is_estimate: boolean;
  counted_ms_ago: number;
  hottest: Ranked[];
  largest: Ranked[];
}

export interface Copy {
  node: string;
  role: string;
  /** The nodes that have a write that this one lacks. */
  behind: string[];
  clock: string | null;
  failure: string | null;
  values: { start: string; bytes: number }[];
}

export interface Copies {
  token: string;
  partition: number;
  copies: Copy[];
  may_write: boolean;
}

export interface Value {
  text?: string;
  base64?: string;
  content_type?: string;
  time_ms: number;
  expires_ms?: number;
}

/** The result of an operation in a batch. */
export interface Outcome {
  status: number;
  values?: Value[];
  more?: boolean;
  degraded?: boolean;
  last_writer?: boolean;
  context?: string;
  etag?: string;
  cursor?: string;
  problem?: { detail: string; reason?: string };
}

export interface Survival {
  zone_losses: { heading: string; lines: string[] }[];
  warnings: string[];
}

export interface Preview extends Survival {
  moves: number;
  bytes: number;
  keys: number;
  nodes: { node: string; partitions: number; gains: number; losses: number }[];
}

export interface Cancellation {
  withdrawn: string[];
  aborted: number | null;
  going_on: string | null;
  warnings: string[];
}

export interface Worker {
  name: string;
  state: string;
  done: number;
  total: number | null;
  unit: string;
  errors: number;
  last_error: string | null;
  last_error_ms_ago: number | null;
}

/** An answer that may not have come yet. A failure keeps the value before it. */
export interface Loaded<T> {
  value?: T;
  error?: Error;
}

export type Child = Node | string | number | false | null | undefined | Child[];

/** A page for one address. `load` is called at each look at the cluster, and `resume` when the viewer comes back. */
export interface Page {
  title: string;
  load?: (cluster: Cluster) => Promise<unknown>;
  resume?: () => Promise<unknown>;
  view: (cluster: Cluster) => Child;
}
