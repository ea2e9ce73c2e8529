// The parts of the node's answers that the console reads. `answers/` defines them.

export type Role = "read" | "write" | "operate";

export interface Overview {
  node: number;
  cluster: string;
  caller: string | null;
  role: Role;
  dev_base_port: number | null;
  members: number[];
  actors: Actor[];
  nodes: NodeState[];
}

export interface Actor {
  name: string;
  state: string;
  protocol: string;
  keyed: boolean;
  sharded: boolean;
  sagas: boolean;
  workflow: boolean;
  events: boolean;
  effects: boolean;
  indexed: boolean;
  totals: boolean;
  log: boolean;
  changes: boolean;
  tables: Actor[];
  groups: number;
  leaderless: number;
  leaders: Record<string, number>;
}

export interface NodeState {
  id: number;
  address: string | null;
  zone: string | null;
  release: string;
  unready: string | null;
  hears: number[];
  cut_from: number[];
  leads: number;
  activity: Activity;
  groups: Replica[];
  snapshots: { index: number; term: number; bytes: number; time: number }[];
  memory: Usage | null;
  disk: Usage | null;
  backup?: { age_ms: number | null; age_max_ms: number | null };
  storage?: Record<string, StorageReport>;
}

export interface StorageReport {
  keys: number;
  file_bytes: number;
  memory_bytes: number;
  cache_hits: number;
  cache_misses: number;
}

export interface Usage {
  used_bytes: number;
  free_bytes: number;
}

export interface Activity {
  uptime_ms: number;
  calls: number;
  elections: number;
  commits: number;
  commit_us: number;
  syncs: number;
  sync_us: number;
}

export interface Replica {
  name: string;
  protocol: string;
  role: string;
  witness: boolean;
  leader: number | null;
  term: number;
  committed: number;
  applied: number;
  last: number;
  snapshot: number;
  stopped: string | null;
  members: number[];
  version: number;
  epaxos?: { instances: number; fast: number };
}

export interface Regions {
  paused: boolean;
  regions: Region[];
  families: {
    regions: number;
    leaderless: number;
    under_replicated: number;
    moving: number;
    keys: number;
    bytes: number;
  }[];
  nodes: {
    id: number;
    up: boolean;
    draining: boolean;
    replicas: number;
    leaders: number;
    bytes: number;
  }[];
}

export interface Region {
  name: string;
  leader: number | null;
  nodes: number[];
  keys: number;
  bytes: number;
  calls: number;
  serves: boolean;
  span: { start: string; end: string | null } | null;
  hand_over: string | null;
  warning: string | null;
  moving: {
    from: number | null;
    to: number | null;
    reason: string;
    obstacle: string | null;
  } | null;
}

export interface Operation {
  name: string;
  doc: string;
  role: Role;
  arguments: { name: string; type: string }[];
}
export interface Interface {
  commands: Operation[];
  queries: Operation[];
  indexes?: Index[];
}
export interface Index {
  name: string;
  type: string;
  total?: boolean;
}
export interface Item {
  id: string;
  key: string;
  name: string;
  time_ms: number;
  period_ms: number | null;
  value: unknown;
}

export interface Schema {
  $ref?: string;
  type?: string;
  enum?: string[];
  anyOf?: Schema[];
  oneOf?: Schema[];
  items?: Schema;
  prefixItems?: Schema[];
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: Schema;
  contentSchema?: Schema;
  minimum?: number;
  minProperties?: number;
}

export interface OpenApi {
  components: { schemas: Record<string, Schema> };
  paths: Record<
    string,
    {
      post?: { requestBody: { content: Record<string, { schema: Schema }> } };
      get?: { parameters: { name: string; in: string; required: boolean; schema: Schema }[] };
    }
  >;
}

export interface SagaRow {
  id: string;
  saga: string;
  standing: string;
  step?: string | null;
  failed?: string | null;
  cause?: string;
  hint?: string;
  for?: string;
  held_by?: string;
  output?: unknown;
  started_ms?: number;
  duration_ms?: number;
  last_error?: string;
}

export interface Saga extends SagaRow {
  input: unknown;
  in_charge: number | null;
  is_live: boolean;
  steps: Step[];
  log: {
    seq: number;
    spent_ms: number;
    record: string;
    step: string | number | null;
    detail: unknown;
    attempts: number | null;
  }[];
}

export interface Step {
  step: string;
  class: string;
  standing: string;
  asked_ms: number | null;
  ended_ms: number | null;
  attempts: number;
  undo_attempts: number;
  now: { op: string; next_in_ms?: number } | null;
}

export interface Transaction {
  id: string;
  group: string;
  age_ms: number;
  state: string;
  home?: string;
  waits_for?: string[];
  decision?: string;
  actual?: string | null;
  locks?: { count: number | null; keys: string[] };
}

/** What a view gets: the rest of its path, its parameters, and a signal for its end. */
export interface Place {
  path: string[];
  parameters: URLSearchParams;
  signal: AbortSignal;
}

export interface RunSummary {
  status: string;
  version: number;
  started_at: number;
  ended_at: number | null;
  waits_for: string | null;
  wakes_at: number | null;
  error: string | null;
}

interface RunOperation {
  position: number;
  kind: string;
  name: string;
}

export interface Run {
  summary: RunSummary;
  input: unknown;
  output: unknown;
  restarts: number;
  is_cancel_requested: boolean;
  history: (RunOperation & { ended_at: number; outcome: string; value: unknown })[];
  open: (RunOperation & {
    since: number;
    wakes_at: number | null;
    failures: number;
    error: string | null;
  })[];
  unread_signals: { name: string; value: unknown }[];
  progress: unknown;
  parent: RunName | null;
  open_children: RunName[];
}

export interface RunName {
  workflow: string;
  key: string;
}

export interface EndedChildren {
  workflow: string;
  endings: { key: string; status: string; value: unknown }[];
}

export interface Quarantine {
  total: number;
  calls: { group: string; key: string | null; call: string }[];
}
