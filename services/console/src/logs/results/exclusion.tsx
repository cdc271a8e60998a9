/** The last column of a table of patterns or groups, which removes a row's lines from the search. */

import { CircleMinus } from "lucide-react";
import { use } from "react";
import { Button } from "../../ui/button";
import type { Column } from "../../ui/table";
import { LineActionsContext } from "../record/actions";

function Exclude({ label, condition }: { label: string; condition: string }) {
  const { filter } = use(LineActionsContext);
  return (
    <span className="filters">
      <Button
        kind="quiet"
        icon={CircleMinus}
        label={label}
        onClick={() => filter(`NOT (${condition})`)}
      />
    </span>
  );
}

export function exclusionColumn(noun: string): Column<{ condition: string }> {
  return {
    title: "Actions",
    untitled: true,
    minor: true,
    cell: ({ condition }) =>
      condition && <Exclude label={`Exclude this ${noun}`} condition={condition} />,
  };
}
