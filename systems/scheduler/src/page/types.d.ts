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
  why: string | null;
  waits: string | null;
  array: { count: number; states: Record<string, number> } | null;
  after: string[];
  after_any: string[];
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
