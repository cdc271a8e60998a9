/** The header of the list of lines, in which columns are moved and removed. */

import { ArrowLeft, X } from "lucide-react";
import { escaped } from "../../text/escapes";
import { Button } from "../../ui/button";
import { showColumns } from "../navigation";

export function ColumnTitles({ columns }: { columns: readonly string[] }) {
  return (
    <div className="column-titles minor">
      <span />
      <span>time</span>
      {columns.map((name, index) => (
        <div key={name}>
          <span>{escaped(name)}</span>
          <span className="filters">
            {index > 0 && (
              <Button
                kind="quiet"
                icon={ArrowLeft}
                label={`Move the column ${escaped(name)} left`}
                onClick={() =>
                  showColumns(columns.toSpliced(index, 1).toSpliced(index - 1, 0, name))
                }
              />
            )}
            <Button
              kind="quiet"
              icon={X}
              label={`Remove the column ${escaped(name)}`}
              onClick={() => showColumns(columns.toSpliced(index, 1))}
            />
          </span>
        </div>
      ))}
      <span>message</span>
    </div>
  );
}
