// Writes one point with InfluxDB's client. The arguments are the port and a token.

const { InfluxDB, Point } = require("@influxdata/influxdb-client");

const [port, token] = process.argv.slice(2);
const writer = new InfluxDB({ url: `http://127.0.0.1:${port}`, token }).getWriteApi("works", "plant", "ms");
const point = new Point("tank").tag("client", "node").stringField("note", 'two\nlines, "quoted"');
writer.writePoint(point.floatField("level", 1.5).intField("count", 2).booleanField("open", true));
writer.close();
