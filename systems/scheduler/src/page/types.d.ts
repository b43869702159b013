// The parts of the server's JSON that the pages read.
/// <reference path="../../../../runtime/web/kit/kit.d.ts" />

/** Rendered table rows, and the cursor of the next page. */
export interface JobRows {
  jobs: string;
  next: string | null;
}

/** An event of /news. It omits the jobs if they are unchanged. */
export interface Update extends Partial<JobRows> {
  nodes: string;
  summary: string;
  limits: string;
}

export interface Schedule {
  id: string;
  cron: string;
  timezone: string;
  paused: boolean;
  next_ms: number | null;
  last_run: string | null;
  last_state: string | null;
  counts: { skipped: number; missed: number };
}

export interface Job {
  id: string;
  name: string;
  state: string;
  index: number | null;
  worker: string | null;
  started_at: number | null;
  why: string | null;
  waits: string | null;
  array: { count: number; states: Record<string, number> } | null;
  after: string[];
  after_any: string[];
}

export interface JobEvent {
  index: number;
  what: string;
  at: number;
  why: string;
  attempt: number;
  worker: string | null;
}

export interface JobDetails extends Job {
  run: string | null;
  attempt: number;
  accepted_at: number;
  ended_at: number | null;
  took_ms: number | null;
  history: JobEvent[];
  files: { paths: string[] } | null;
  program: string;
  interpreter: string;
  args: string[];
  directory: string | null;
  user: string | null;
  cpu: number | null;
  memory_mb: number | null;
  timeout_s: number | null;
  retries: number;
  at_most_once: boolean;
  labels: Record<string, string>;
}

/** The output of an attempt from some offsets on. */
export interface Output {
  stdout: string;
  stdout_next: number;
  stdout_left_out: number;
  stderr: string;
  stderr_next: number;
  stderr_left_out: number;
  missing: boolean;
}

export interface Run {
  id: string;
  name: string;
  state: string;
  started_ms: number;
  states: Record<string, number>;
}

/** The result of one run of a defined job. */
export interface Outcome {
  job: string | null;
  run: string | null;
  state: string;
  why: string | null;
  at_ms: number;
  took_ms: number | null;
  attempts: number;
}

export interface DefinedJob {
  id: string;
  cron: string | null;
  paused: boolean;
  next_ms: number | null;
  now: string | null;
  waits: string | null;
  recent: Outcome[];
}

export interface Status {
  jobs: DefinedJob[];
  count: number;
  problems: string[];
  /** A node of release 0.1.6 omits this. */
  running?: { count: number; longest: Job[] };
}
