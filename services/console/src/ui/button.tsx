import type { LucideIcon } from "lucide-react";
import { type ComponentProps, useMemo } from "react";

interface Props extends ComponentProps<"button"> {
  icon?: LucideIcon;
  kind?: "plain" | "primary" | "danger" | "quiet";
  /** The name of a button that shows only its icon. */
  label?: string;
}

export function Button({
  icon: Icon,
  kind = "plain",
  label,
  className = "",
  children,
  ...rest
}: Props) {
  // React skips an unchanged element, and a page has hundreds of icons.
  const icon = useMemo(() => Icon && <Icon aria-hidden />, [Icon]);
  return (
    <button
      type="button"
      className={`button ${kind} ${children ? "" : "square"} ${className}`}
      aria-label={label}
      title={label}
      {...rest}
    >
      {icon}
      {children}
    </button>
  );
}
