// The answer of /v1/overview, as far as the typed scripts use it. Package overview defines it.

interface Overview {
  now_ms: number;
  status: Status;
  nodes: { primary: boolean; condition?: { version?: string } }[];
  lanes: Record<string, Mark[]>;
  progress: Record<string, number>;
  failovers: Failover[];
  demo?: Demo;
}

interface Status {
  primary: number;
  database: string;
  engine?: string;
  replicas?: Replica[];
  archive?: { lag_bytes: number; lag_seconds: number; last_backup?: string; needs_backup?: boolean };
}

interface Replica {
  node_id: number;
  connected: boolean;
  loss_ms: number | null;
}

interface Operation {
  text: string;
  step: string;
  waiting?: string;
}

interface NodeAddresses {
  node_id: number;
  address: string;
  api_address: string;
}

interface Mark {
  at_ms: number;
  state: string;
  epoch?: number;
}

interface Failover {
  epoch: number;
  node: number;
  at: string;
  first?: boolean;
  cause?: string;
  total_ms?: number;
  steps?: { event: string; node?: number; detail?: string; since_ms?: number; step_ms?: number }[];
}

/** Only the demo's own port adds this. */
interface Demo {
  acked: number;
  checked: number;
  lost: number;
  nodes: Record<string, string>;
  faults: { at_ms: number; node: number; action: string }[];
}
