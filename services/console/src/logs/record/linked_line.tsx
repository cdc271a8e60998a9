/** A line that is read by its position, such as one that a link names. */

import { useQuery } from "@tanstack/react-query";
import { X } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "../../ui/button";
import { Notice } from "../../ui/notices";
import { Loaded } from "../../ui/states";
import { type Line, placeId, type RecordAddress } from "../model/line";
import { readAround } from "../search/reading";
import { LineRow } from "./line_row";

export function StoredLine(props: { place: RecordAddress; children: (line: Line) => ReactNode }) {
  const { place } = props;
  const query = useQuery({
    queryKey: ["line", placeId(place)],
    queryFn: ({ signal }) => readAround(place, 0, 0, signal),
    refetchInterval: false,
    gcTime: 0,
  });
  return (
    <Loaded query={query}>
      {({ lines: [line] }) =>
        line ? (
          props.children(line)
        ) : (
          <Notice tone="warning">
            The partition no longer has the record <code>{placeId(place)}</code>.
          </Notice>
        )
      }
    </Loaded>
  );
}

/** Shows the line of a link if it is not among the loaded hits. */
export function LinkedLine({ place, onClose }: { place: RecordAddress; onClose: () => void }) {
  return (
    <section className="card linked" aria-label="Linked line">
      <header>
        <h2>Linked line</h2>
        <Button kind="quiet" icon={X} label="Close the linked line" onClick={onClose} />
      </header>
      <StoredLine place={place}>
        {(line) => (
          <div className="scrolling">
            <LineRow line={line} showsDay isOpen onToggle={onClose} />
          </div>
        )}
      </StoredLine>
    </section>
  );
}
