// Usage: validate.mjs TOOLS FILE...; see scripts/dashboards. TOOLS is the directory that holds node_modules.
//
// Type-checks each dashboard as a TypeScript literal, which rejects unknown fields and wrong values. Then checks the rules that
// the schema cannot express.

import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const [tools, ...files] = process.argv.slice(2);
const OPTIONS = ['--noEmit', '--strict', '--skipLibCheck', '--module', 'preserve', '--pretty', 'false'];

/** Returns the schema violations of a dashboard's text. Its lines keep their numbers in dashboard.ts. */
function schemaErrors(text) {
  // Beside node_modules, where the compiler finds the schema's package.
  using sources = mkdtempDisposableSync(join(tools, 'sources-'));
  copyFileSync(new URL('schema.ts', import.meta.url), join(sources.path, 'schema.ts'));
  writeFileSync(join(sources.path, 'dashboard.ts'), `export const dashboard: import('./schema').DashboardJson = ${text}`);
  const compiler = join(tools, 'node_modules/.bin/tsc');
  const { status, stdout, stderr, error } = spawnSync(compiler, [...OPTIONS, 'dashboard.ts'], { cwd: sources.path, encoding: 'utf8' });
  if (status === 0) return [];
  if (!stdout) throw new Error(`${compiler} failed: ${stderr}`, { cause: error });
  return stdout.trimEnd().split(/\n(?=\S)/);
}

function overlap(a, b) {
  return a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h;
}

function* panelErrors({ panels }) {
  for (const [index, panel] of panels.entries()) {
    const name = `panel "${panel.title}"`;
    for (const other of panels.slice(0, index)) {
      if (other.id === panel.id) yield `${name} has the id of "${other.title}"`;
      if (overlap(other.gridPos, panel.gridPos)) yield `${name} overlaps "${other.title}"`;
    }
    if (panel.type !== 'stat') continue;
    if (!panel.fieldConfig.defaults.thresholds) yield `${name} needs thresholds, or Grafana shows values from 80 in red`;
    if (!panel.targets.every((target) => target.instant)) {
      yield `${name} needs instant queries, or it keeps its last value after the nodes are gone`;
    }
  }
}

function errorsOf(text) {
  const dashboard = JSON.parse(text);
  const errors = schemaErrors(text);
  return errors.length > 0 ? errors : [...panelErrors(dashboard)];
}

// If a new version of the package turned the types into `any`, every dashboard would pass.
for (const invalid of ['{"schemaVersion": 39, "panels": [], "titel": ""}', '{"schemaVersion": "39", "panels": []}']) {
  if (schemaErrors(invalid).length === 0) throw new Error(`the schema accepts ${invalid}`);
}

for (const file of files) {
  const errors = errorsOf(readFileSync(file, 'utf8'));
  errors.forEach((error) => console.error(`${file}: ${error}`));
  if (errors.length > 0) process.exitCode = 1;
}
if (!process.exitCode) console.log(`dashboards: ${files.length} valid`);
