// The JSON form of a dashboard, derived from the types of @grafana/schema.

import type { Dashboard, DataQuery, FieldConfig, FieldConfigSource, GraphFieldConfig, Panel, RowPanel } from '@grafana/schema';
import type { Options as BarGauge } from '@grafana/schema/dist/esm/raw/composable/bargauge/panelcfg/x/BarGaugePanelCfg_types.gen';
import type { Options as Stat } from '@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen';
import type { Options as Table } from '@grafana/schema/dist/esm/raw/composable/table/panelcfg/x/TablePanelCfg_types.gen';
import type { Options as TimeSeries } from '@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen';

/** JSON holds the values of string enums. */
type Json<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]: Json<T[K]> } : T;

/** Grafana fills in the panel options that a dashboard omits. */
type WithDefaults<T> = T extends object ? { [K in keyof T]?: WithDefaults<T[K]> } : T;

/** The package has no schema of Prometheus queries, so this lists the fields that the dashboards use. */
interface PrometheusQuery extends DataQuery {
  expr: string;
  legendFormat?: string;
  instant?: boolean;
  range?: boolean;
  format?: 'time_series' | 'table';
}

/** The schema's `Panel` accepts any options. This binds them to the panel's type. */
interface PanelOf<Type, Options, Custom> extends Omit<Panel, 'type' | 'options' | 'fieldConfig' | 'targets'> {
  type: Type;
  options: WithDefaults<Options>;
  fieldConfig: Omit<FieldConfigSource, 'defaults'> & { defaults: Omit<FieldConfig, 'custom'> & { custom?: Custom } };
  targets: PrometheusQuery[];
}

type KnownPanel =
  | PanelOf<'bargauge', BarGauge, never>
  | PanelOf<'stat', Stat, never>
  | PanelOf<'table', Table, never>
  | PanelOf<'timeseries', TimeSeries, GraphFieldConfig>;

export type DashboardJson = Json<Omit<Dashboard, 'panels'> & { panels: (KnownPanel | RowPanel)[] }>;
