/** The records before and after one record in its partition, whether or not they match the query. */

import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { ChevronDown, ChevronUp } from "lucide-react";
import { useState } from "react";
import { Button } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { Notice } from "../../ui/notices";
import { Loaded } from "../../ui/states";
import { placeId, type RecordAddress } from "../model/line";
import { readAround } from "../search/reading";
import { ShortList } from "./short_list";

const STEP = 25;

export function SurroundingsDialog({
  place,
  onClose,
}: {
  place: RecordAddress;
  onClose: () => void;
}) {
  const [before, setBefore] = useState(STEP);
  const [after, setAfter] = useState(STEP);
  const id = placeId(place);
  const query = useQuery({
    queryKey: ["surroundings", id, before, after],
    queryFn: ({ signal }) => readAround(place, before, after, signal),
    placeholderData: keepPreviousData,
    refetchInterval: false,
    gcTime: 0,
  });
  return (
    <Dialog title="Surrounding lines" size="full" onClose={onClose}>
      <p className="muted">
        The records around offset {String(place.offset)} in partition {place.partition} of{" "}
        {place.topic}, oldest first. The query does not apply here.
      </p>
      <Loaded query={query}>
        {({ lines, hasEarlier, hasLater }) => (
          <>
            {!lines.some((line) => line.id === id) && (
              <Notice tone="warning">The partition no longer has this record.</Notice>
            )}
            <div className="scrolling">
              {hasEarlier && (
                <Button kind="quiet" icon={ChevronUp} onClick={() => setBefore(before + STEP)}>
                  Earlier lines
                </Button>
              )}
              <ShortList lines={lines} markedId={id} />
              {hasLater && (
                <Button kind="quiet" icon={ChevronDown} onClick={() => setAfter(after + STEP)}>
                  Later lines
                </Button>
              )}
            </div>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}
