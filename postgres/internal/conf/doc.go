// Package conf owns the settings and access rules of a server. It reads the configuration files, writes the cluster's
// values into them, and makes the command line. It rejects values that would endanger the cluster, and tries the others
// on a postmaster without a database.
package conf
