<?xml version="1.0" ?>
<!-- SPDX-License-Identifier: GPL-2.0-only -->
<resource-agent name="fence_conclave" shortdesc="Fence agent that delegates to Conclave's fenced">
<longdesc>fence_conclave asks fenced to make sure that a node is fenced, and waits for the result.
fenced operates the devices in cluster.toml, and does not reset a node that it has already fenced.
One stonith resource without parameters serves all nodes.</longdesc>
<vendor-url></vendor-url>
<parameters>
  <parameter name="action" unique="0" required="0">
    <getopt mixed="-o, --action=[action]" />
    <content type="string" default="reboot" />
    <shortdesc lang="en">Fencing action</shortdesc>
  </parameter>
  <parameter name="plug" unique="0" required="0">
    <getopt mixed="-n, --plug=[name]" />
    <content type="string" />
    <shortdesc lang="en">Name of the node in cluster.toml; Pacemaker supplies it</shortdesc>
  </parameter>
  <parameter name="nodename" unique="0" required="0">
    <getopt mixed="--nodename=[name]" />
    <content type="string" />
    <shortdesc lang="en">The caller's name for the node; Pacemaker supplies it</shortdesc>
  </parameter>
  <parameter name="accept_fabric" unique="0" required="0">
    <getopt mixed="--accept-fabric" />
    <content type="boolean" default="0" />
    <shortdesc lang="en">Succeed for a node that is only cut off from storage</shortdesc>
  </parameter>
  <parameter name="power_timeout" unique="0" required="0">
    <getopt mixed="--power-timeout=[seconds]" />
    <content type="second" default="3600" />
    <shortdesc lang="en">How long to wait for fenced's result, in seconds</shortdesc>
  </parameter>
  <parameter name="socket" unique="0" required="0">
    <getopt mixed="--socket=[path]" />
    <content type="string" default="/run/cluster/fenced.sock" />
    <shortdesc lang="en">Control socket of fenced</shortdesc>
  </parameter>
</parameters>
<actions>
  <action name="reboot" />
  <action name="off" />
  <action name="status" />
  <action name="monitor" />
  <action name="list" />
  <action name="metadata" />
  <action name="validate-all" />
</actions>
</resource-agent>
