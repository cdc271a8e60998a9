/** The line that a link names, if it is not among the loaded hits. */

import { useQuery } from "@tanstack/react-query";
import { X } from "lucide-react";
import { Button } from "../../ui/button";
import { Loaded, Notice } from "../../ui/states";
import { type Place, placeId } from "../model/line";
import { readAround } from "../search/reading";
import { LineRow } from "./line_row";

export function LinkedLine({ place, onClose }: { place: Place; onClose: () => void }) {
  const query = useQuery({
    queryKey: ["line", placeId(place)],
    queryFn: ({ signal }) => readAround(place, 0, 0, signal),
    refetchInterval: false,
    gcTime: 0,
  });
  return (
    <section className="card linked" aria-label="Linked line">
      <header>
        <h2>Linked line</h2>
        <Button kind="quiet" icon={X} label="Close the linked line" onClick={onClose} />
      </header>
      <Loaded query={query}>
        {({ lines: [line] }) =>
          line ? (
            <div className="scrolling">
              <LineRow line={line} showsDay isOpen onToggle={onClose} />
            </div>
          ) : (
            <Notice tone="warning">The partition no longer has the record {placeId(place)}.</Notice>
          )
        }
      </Loaded>
    </section>
  );
}
