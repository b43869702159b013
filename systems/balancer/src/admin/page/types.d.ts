// Types for checking the admin page's scripts: the responses of the admin port.
/// <reference path="../../../../../runtime/web/kit/kit.d.ts" />

interface Traffic {
  requests: number;
  statuses: Record<string, number>;
  restarts: number;
  p50_us: number;
  p99_us: number;
}

interface Application extends Traffic {
  name: string;
  hosts: string[];
  path: string;
  static: boolean;
  maintenance: boolean;
  redirects_only: boolean;
  has_replicas: boolean;
  runs_nothing: boolean;
  version: number;
  previous: number | null;
  canary: { version: number; percent: number } | null;
  operation: string | null;
  last_failure: string | null;
  redacted: boolean;
  changed: boolean;
  scale: number;
  healthy: number;
  versions: { version: number; state: string; runs: string; directory: string | null; created_at: number }[];
  replicas: { version: number; state: string; requests: number }[];
}

interface Certificate {
  host: string;
  source: string;
  state: string;
  expires_at: number | null;
  next_attempt_at: number | null;
  error: string | null;
}

interface Problem {
  app: string | null;
  kind: string;
  text: string;
}

interface OutputLine {
  time_ms: number;
  version: number;
  replica: string;
  text: string;
}
