import { useMutation, useQueryClient } from "@tanstack/react-query";
import { KeyRound } from "lucide-react";
import { useState } from "react";
import { security } from "../api/clients";
import { basic, bearer, signIn } from "../api/credentials";
import { failureOf } from "../api/failure";
import {
  beginLogin,
  dismissProgress,
  progress,
  useOffersSingleSignOn,
} from "../api/single_sign_on";
import { useStore } from "../store";
import { Button } from "../ui/button";
import { Choice, Input, textOf } from "../ui/fields";
import { useTitle } from "../ui/layout";
import { Notice, withCode } from "../ui/notices";
import { Logo } from "./logo";

/** The browser remembers the method of the last successful sign-in. */
const METHOD_KEY = "millstream.sign-in-method";

interface Props {
  /** Why the earlier credentials no longer work. */
  reason?: string;
  onCancel?: () => void;
}

export function SignIn({ reason, onCancel }: Props) {
  useTitle("Sign in");
  const queries = useQueryClient();
  const [method, setMethod] = useState<"token" | "password">(() =>
    localStorage.getItem(METHOD_KEY) === "password" ? "password" : "token",
  );
  const offersSingleSignOn = useOffersSingleSignOn();
  const atProvider = useMutation({ mutationFn: beginLogin, onMutate: dismissProgress });
  const lastLogin = useStore(progress);
  const attempt = useMutation({
    onMutate() {
      atProvider.reset();
      dismissProgress();
    },
    async mutationFn(form: FormData) {
      const authorization =
        method === "token"
          ? bearer(textOf(form, "token"))
          : basic(textOf(form, "user").trim(), textOf(form, "password"));
      if (/[^ -~]/.test(authorization)) throw new Error("This text is not a token.");
      await security.describeCaller({}, { headers: { authorization } });
      signIn(authorization);
      localStorage.setItem(METHOD_KEY, method);
      // The credentials may be the ones that were rejected a moment ago.
      await queries.invalidateQueries();
    },
  });
  function openProvider(options: { switchAccount: boolean }) {
    attempt.reset();
    atProvider.mutate(options);
  }
  let notice = reason && `You were signed out. ${reason}`;
  if (lastLogin.kind === "failed") notice = lastLogin.message;
  if (atProvider.error) notice = failureOf(atProvider.error).message;
  return (
    <main className="centered">
      <form
        className="card form sign-in"
        onSubmit={(event) => {
          event.preventDefault();
          attempt.mutate(new FormData(event.currentTarget));
        }}
      >
        <Logo />
        <h1>Sign in to {location.host}</h1>
        {notice && !attempt.error && <Notice tone="bad">{withCode(notice)}</Notice>}
        {offersSingleSignOn && (
          <>
            <Button
              kind="primary"
              icon={KeyRound}
              disabled={atProvider.isPending}
              onClick={() => openProvider({ switchAccount: false })}
            >
              Continue with single sign-on
            </Button>
            <Button
              disabled={atProvider.isPending}
              onClick={() => openProvider({ switchAccount: true })}
            >
              Use another account
            </Button>
            <p className="alternative">or use a local account</p>
          </>
        )}
        <Choice
          label="Method"
          options={{ token: "Token", password: "Password" }}
          value={method}
          onChange={setMethod}
        />
        {method === "token" ? (
          <Input
            key="token"
            label="Token"
            name="token"
            type="password"
            required
            autoFocus
            hint="An API token, the admin token, or a JWT."
          />
        ) : (
          <>
            <Input label="User name" name="user" required autoFocus autoComplete="username" />
            <Input
              label="Password"
              name="password"
              type="password"
              required
              autoComplete="current-password"
            />
          </>
        )}
        {attempt.error && <Notice tone="bad">{withCode(failureOf(attempt.error).message)}</Notice>}
        <Button
          type="submit"
          kind={offersSingleSignOn ? "plain" : "primary"}
          disabled={attempt.isPending}
        >
          Sign in
        </Button>
        {onCancel && <Button onClick={onCancel}>Continue without signing in</Button>}
      </form>
    </main>
  );
}
