// Types for checking the admin page's scripts: the responses of the admin port, and the parts of kit.js that the page uses.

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
  version: number;
  previous: number | null;
  canary: { version: number; percent: number } | null;
  operation: string | null;
  last_failure: string | null;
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

interface OutputLine {
  time_ms: number;
  version: number;
  replica: string;
  text: string;
}

declare const kit: {
  element(name: string, attributes?: object, ...children: (Node | string)[]): HTMLElement;
  say(place: string | Element, text: string | number): void;
  number(value: number): string;
  micros(value: number): string;
  share(value: number): string;
  whole(value: number): string;
  rates(): (name: string, value: number, at_ms: number) => number;
  ask<T>(method: string, address: string, body?: object): Promise<T>;
};
