import type { JoinTokenSummary } from '../control/control-api.ts';

/** Formats instructions for using a join token without passing it as a command-line argument. */
export function joinAdvice({ token, expiresMs, role }: JoinTokenSummary): string {
  const until = `${new Date(expiresMs).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  const command =
    role === 'seeder' ? 'On the new seeder, run "quarry join"' : 'On each compute host, run "quarry join --glance URL"';
  const risk =
    role === 'seeder' ? 'it gives the cluster key to the first host that uses it,' : 'any host can use it to join';
  return `${command} and paste this token:\n\n  ${token}\n\nKeep the token secret: ${risk} until ${until}. To revoke it sooner, run "quarry join --revoke".`;
}
