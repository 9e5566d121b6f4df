// Package conf reads the configuration files of PostgreSQL, and writes the cluster's values into them. It rejects
// values that would endanger the cluster, and tries the others on a postmaster without a database.
package conf
