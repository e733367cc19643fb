import type { Command } from 'commander';
import { configKeys } from '../catalogue.ts';
import type { Cli, CliContext, Names, Session } from '../cli/feature-cli.ts';
import { showNames } from '../control/control-api.ts';
import type { ControlCall } from '../control/control-call.ts';
import type { ControlClient, SendCall } from '../control/control-client.ts';
import type { Progress } from '../daemon.ts';
import { loadConfig } from '../load-config.ts';
import { addClientFlags, clientOf, isRemote } from './client-of.ts';
import { addConfigFlags, clientKeys, configOf, flagsOf } from './config-flags.ts';
import { runNode } from './daemons.ts';
import { withDaemon } from './with-daemon.ts';

export function createCli(program: Command, context: CliContext): Cli {
  return {
    program,
    run(command, action, { hasAllSettings, settings = [], worksOffline, mayCreate = false, isLocalOnly } = {}) {
      const addFlags = isLocalOnly ? addConfigFlags : addClientFlags;
      const keys = hasAllSettings ? configKeys : [...clientKeys, ...settings];
      const act = (client?: ControlClient) =>
        action(createSession(command, context, client), command.opts(), command.args);
      addFlags(command, keys, ['node.dataDirectory', ...settings]).action(() =>
        worksOffline ? withDaemon(configOf(command), context, { isLocal: true, mayCreate, command }, act) : act(),
      );
    },
  };
}

/** Without `connected`, each call finds the daemon anew: `quarry join` changes the configuration between calls. */
function createSession(command: Command, context: CliContext, connected: ControlClient | undefined): Session {
  const terminal = context.terminal();
  const usual = { signal: context.signal, onProgress: (progress: Progress) => terminal.progress(progress) };
  const send: SendCall = async <Result>(call: ControlCall<Result>, args = {}, options = {}) => {
    const client = connected ?? (await clientOf(command));
    return await client.call(call, args, { ...usual, ...options });
  };
  return {
    ...context,
    terminal,
    send,
    sendToStore: (call) =>
      withDaemon(configOf(command), context, { isLocal: true, command }, (client) => client.call(call, {}, usual)),
    async print(result, toText) {
      const known = terminal.isJson ? undefined : await send(showNames);
      const names: Names = { image: (id) => known?.images[id] ?? id, host: (peer) => known?.hosts[peer] || peer };
      terminal.result(result, () => toText(result, names));
    },
    isRemote: isRemote(command),
    config: () => configOf(command),
    flags: () => flagsOf(command),
    runNode: (file) => runNode(() => loadConfig({ file }), context),
  };
}
