// The responses of the REST interface, as far as the page reads them.
/// <reference lib="es2024.collection" />
/// <reference path="../../../../../runtime/web/kit/kit.d.ts" />

export type Counts = Record<"queued" | "running" | "completed" | "failed" | "cancelled", number>;

export interface Summary {
  version: string;
  cores: number;
  tasks: Counts;
  workers: number;
  slots: number;
  task_bytes: number;
  result_bytes: number;
}

interface Task {
  task_id: string;
  function: string | null;
  function_id: string;
  status: string;
  state: string;
  attempts: number;
  group?: string;
  error?: string;
  last_error?: string;
  cause?: string;
  elapsed_s?: number;
  starts_at?: number;
}

export interface TaskRow extends Task {
  accepted_at: number;
  /** The page adds this field from the list of workers. */
  worker?: Worker;
}

export interface Status extends Task {
  breakdown: { queued?: number; run?: number };
  inputs?: string[];
  waiting_for?: string[];
  missing?: string;
}

export interface Group {
  name: string;
  count: number;
  counts: Counts;
}

export interface Registration {
  function_id: string;
  name: string;
  bytes: number;
  ran_us: number | null;
  queue?: string | null;
  concurrency?: number | null;
  env?: string[];
}

export interface Worker {
  worker_id: string;
  labels?: string[];
  mode: string;
  pid: number;
  slots: number;
  tasks: number;
  done: number;
  failed: number;
  cancelled: number;
  task_ids: string[];
  python: string;
  dill: string;
  jails: string[];
  remarks: string;
}
