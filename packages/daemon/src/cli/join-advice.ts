import type { JoinTokenSummary } from '../control/control-api.ts';

/** Formats instructions for using a join token without passing it as a command-line argument. */
export function joinAdvice({ token, expiresMs, role }: JoinTokenSummary): string {
  const until = `${new Date(expiresMs).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  const command =
    role === 'seeder' ? 'On the new seeder, run "quarry join"' : 'On each compute host, run "quarry join --glance URL"';
  return `${command} and paste this token:\n\n  ${token}\n\nKeep the token secret: any host can use it to join until ${until}. To revoke it sooner, run "quarry join --revoke".`;
}
