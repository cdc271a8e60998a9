/** The traffic of all brokers together. */

import type { BrokerUsage, Traffic } from "@millstream/v1/monitoring_service_pb";
import { useMemo } from "react";
import { byteRate, listed, rate, sum } from "../text/numbers";
import { Chart, Swatch } from "../ui/chart";
import { Card } from "../ui/layout";
import { Notice } from "../ui/notices";

const HEIGHT = 150;

interface Line {
  name: string;
  color: string;
  field: keyof Omit<Traffic, `$${string}`>;
}

const RECORDS: Line[] = [{ name: "in", color: "chart-1", field: "recordsInPerS" }];
const BYTES: Line[] = [
  { name: "in", color: "chart-1", field: "bytesInPerS" },
  { name: "out", color: "chart-2", field: "bytesOutPerS" },
];

export function Throughput({ brokers }: { brokers: BrokerUsage[] }) {
  const missing = brokers
    .filter((broker) => broker.failure)
    .map((broker) => `broker ${broker.nodeId}`);
  return (
    <>
      {missing.length > 0 && (
        <Notice tone="info">
          These charts lack the traffic of {listed(missing)}, also in the past.
        </Notice>
      )}
      <div className="columns">
        <TrafficCard title="Records" brokers={brokers} lines={RECORDS} format={rate} />
        <TrafficCard title="Bytes" brokers={brokers} lines={BYTES} format={byteRate} />
      </div>
    </>
  );
}

function TrafficCard(props: {
  title: string;
  brokers: BrokerUsage[];
  lines: Line[];
  format: (value: number) => string;
}) {
  const { title, brokers, lines, format } = props;
  const chart = useMemo(() => {
    const samples = new Map<number, (Traffic | undefined)[]>();
    for (const { timestampMs, traffic } of brokers.flatMap((one) => one.history)) {
      samples.set(Number(timestampMs), [...(samples.get(Number(timestampMs)) ?? []), traffic]);
    }
    const timesMs = [...samples.keys()].sort((a, b) => a - b);
    const total = (ms: number, { field }: Line) =>
      sum(samples.get(ms) ?? [], (traffic) => traffic?.[field]);
    return {
      timesMs,
      series: lines.map((line) => ({ ...line, values: timesMs.map((ms) => total(ms, line)) })),
    };
  }, [brokers, lines]);
  const legend = (
    <div className="legend">
      {lines.map(({ name, color, field }) => (
        <span key={name}>
          <Swatch color={color} /> {name}{" "}
          <b>{format(sum(brokers, (one) => one.traffic?.[field]))}</b>
        </span>
      ))}
    </div>
  );
  return (
    <Card title={title} aside={legend}>
      {chart.timesMs.length > 1 ? (
        <Chart label={`${title} per second`} {...chart} format={format} height={HEIGHT} />
      ) : (
        <div className="chart-placeholder" style={{ height: HEIGHT }}>
          The first samples appear in a few seconds.
        </div>
      )}
    </Card>
  );
}
